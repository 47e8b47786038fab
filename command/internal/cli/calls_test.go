package cli

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// execute runs body as a command with string flags, and returns its standard error.
func execute(t *testing.T, body func(*App) error, flags ...string) string {
	t.Helper()
	var stderr strings.Builder
	a := New(Streams{In: strings.NewReader(""), Out: &strings.Builder{}, Err: &stderr, Getenv: func(string) string { return "" }})
	cmd := &cobra.Command{Use: "berth", SilenceErrors: true, SilenceUsage: true, RunE: func(*cobra.Command, []string) error { return body(a) }}
	for _, name := range flags {
		cmd.Flags().String(name, "", "")
	}
	cmd.SetArgs([]string{})
	a.Execute(t.Context(), cmd)
	return stderr.String()
}

// call passes a call that ends with err through the invocation's interceptor.
func call(ctx context.Context, a *App, method string, req, reply any, err error) error {
	return a.calls.unary(ctx, method, req, reply, nil, func(context.Context, string, any, any, *grpc.ClientConn, ...grpc.CallOption) error { return err })
}

// fillWarnings sets every list of warnings in m and its singular parts, at any depth, and returns their texts.
func fillWarnings(m protoreflect.Message, path ...protoreflect.FullName) (texts []string) {
	if slices.Contains(path, m.Descriptor().FullName()) || m.Descriptor().Name() == "Hardware" { // node status shows those
		return nil
	}
	path = append(slices.Clip(path), m.Descriptor().FullName())
	for i := range m.Descriptor().Fields().Len() {
		switch f := m.Descriptor().Fields().Get(i); {
		case f.Name() == "warnings" && f.IsList():
			texts = append(texts, fmt.Sprint(path))
			m.Mutable(f).List().Append(protoreflect.ValueOfString(fmt.Sprint(path)))
		case f.Message() != nil && f.Cardinality() != protoreflect.Repeated:
			part := m.NewField(f)
			if found := fillWarnings(part.Message(), path...); len(found) > 0 {
				m.Set(f, part)
				texts = append(texts, found...)
			}
		}
	}
	return texts
}

type noFrames struct{ grpc.ClientStream }

func (noFrames) RecvMsg(any) error { return nil }

// receive passes a reply of an RPC through the invocation's interceptors.
func receive(ctx context.Context, a *App, rpc protoreflect.MethodDescriptor, reply any) error {
	method := fmt.Sprintf("/%s/%s", rpc.Parent().FullName(), rpc.Name())
	if !rpc.IsStreamingServer() {
		return call(ctx, a, method, nil, reply, nil)
	}
	stream, err := a.calls.stream(ctx, nil, nil, method, func(context.Context, *grpc.StreamDesc, *grpc.ClientConn, string, ...grpc.CallOption) (grpc.ClientStream, error) {
		return noFrames{}, nil
	})
	if err != nil {
		return err
	}
	return stream.RecvMsg(reply)
}

func TestEveryReplysWarningsAreShown(t *testing.T) {
	shownBy := map[protoreflect.Name]string{ // the reads
		"GetCephStatus": "storage status", "GetMachineSensors": "machine sensors", "ListStoredBackups": "backup list",
		"PlanJob": "job plan", "ValidateJob": "job validate", "ExportAlloc": "none: an export creates no VM",
		"PlanDrain": "node drain",
		"GetHealth": "health, which lists the same faults as problems",
	}
	checked := 0
	protoregistry.GlobalFiles.RangeFilesByPackage("berth.v1", func(file protoreflect.FileDescriptor) bool {
		for i := range file.Services().Len() {
			service := file.Services().Get(i)
			for j := range service.Methods().Len() {
				rpc := service.Methods().Get(j)
				reply := dynamicpb.NewMessage(rpc.Output())
				want := fillWarnings(reply)
				if len(want) == 0 || !isPublic(service) {
					continue
				}
				checked++
				got := execute(t, func(a *App) error { return receive(t.Context(), a, rpc, reply) })
				for _, text := range want {
					if strings.Contains(got, text) == (shownBy[rpc.Name()] != "") {
						t.Errorf("%s: the warnings of %s must be shown either for every command, or by one in shownBy; got %q", rpc.Name(), text, got)
					}
				}
			}
		}
		return true
	})
	if checked < 20 {
		t.Errorf("found only %d replies with warnings", checked)
	}
}

// isPublic reports whether the client has a service.
func isPublic(service protoreflect.ServiceDescriptor) bool {
	for field := range reflect.TypeFor[client.Client]().Fields() {
		if field.Type.Name() == string(service.Name())+"Client" {
			return true
		}
	}
	return false
}

func TestWarningsAreShownOnce(t *testing.T) {
	got := execute(t, func(a *App) error {
		set := func(dryRun bool, warnings ...string) error {
			return call(t.Context(), a, berthv1.ResourceService_SetResource_FullMethodName,
				&berthv1.SetResourceRequest{DryRun: dryRun}, &berthv1.SetResourceResponse{Warnings: warnings}, nil)
		}
		a.Warn([]string{"early", "vm/web: named"})
		return errors.Join(set(true, "only planned"), set(false, "early", "named", "late"), set(false, "late"))
	})
	if want := "Warning: early.\nWarning: vm/web: named.\nWarning: late.\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestErrorsUseTheCommandsTerms(t *testing.T) {
	raw := problem.New(problem.Invalid, "", "bad").WithRemedy("set %s", problem.Attribute("image_format", "raw").Or(problem.Flag("format")))
	invalid := problem.New(problem.Invalid, "cpu_model", "is unknown")
	for _, c := range []struct {
		err        error
		flag, want string
	}{
		{raw, "format", "bad. Set -format raw."},
		{raw, "other", `bad. Set image_format = "raw".`},
		{invalid, "cpu-model", "-cpu-model: is unknown."},
		{invalid, "other", "cpu model: is unknown."},
		{problem.New(problem.Conflict, "allow_restart", "it must restart"), "other", "it must restart."},
		{problem.New(problem.Conflict, "my_file", "is locked"), "other", "my_file: is locked."},
		{problem.Stale("project", "red", 0, 7), "other", `project "red" already exists. Choose another name, or change the existing one.`},
	} {
		got := execute(t, func(a *App) error {
			return call(t.Context(), a, berthv1.VMService_EditVM_FullMethodName, nil, nil, problem.Wire(c.err))
		}, c.flag)
		if got != "Error: "+c.want+"\n" {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}
