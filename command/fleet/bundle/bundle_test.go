package bundle

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/health/healthkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const secret = "PLANTED-secret"

// written returns the names and the contents of a bundle's files.
func written(t *testing.T, b *Bundle) string {
	t.Helper()
	b.sanitize()
	var archive, all bytes.Buffer
	if err := b.Write(&archive); err != nil {
		t.Fatal(err)
	}
	zip, err := gzip.NewReader(&archive)
	if err != nil {
		t.Fatal(err)
	}
	for r := tar.NewReader(zip); ; {
		header, err := r.Next()
		if err != nil {
			return all.String()
		}
		fmt.Fprintln(&all, header.Name)
		io.Copy(&all, r)
	}
}

func checkClean(t *testing.T, text string, kept ...string) {
	t.Helper()
	for line := range strings.Lines(text) {
		if strings.Contains(line, "PLANTED") || strings.Contains(line, base64.StdEncoding.EncodeToString([]byte(secret))) {
			t.Errorf("the bundle contains %s", line)
		}
	}
	for _, want := range kept {
		if !strings.Contains(text, want) {
			t.Errorf("the bundle lacks %s", want)
		}
	}
}

// plant puts a secret in every string, byte string and map of m, except those that name objects.
func plant(m protoreflect.Message, depth int) {
	switch x := m.Interface().(type) {
	case *structpb.Struct:
		s, _ := structpb.NewStruct(map[string]any{"name": secret, "args": []any{secret}, "disk": map[string]any{"image": secret}})
		x.Fields = s.GetFields()
		return
	case *berthv1.Constraint, *berthv1.Toleration:
		return
	}
	for i := range m.Descriptor().Fields().Len() {
		field := m.Descriptor().Fields().Get(i)
		options, _ := proto.GetExtension(field.Options(), berthv1.E_Spec).(*berthv1.SpecOptions)
		text := protoreflect.ValueOfString(secret)
		switch {
		case field.IsMap():
			if field.MapKey().Kind() == protoreflect.StringKind && field.MapValue().Kind() == protoreflect.StringKind {
				m.Mutable(field).Map().Set(protoreflect.ValueOfString("name").MapKey(), text)
			}
		case field.Message() != nil && (depth == 0 || field.Message().FullName() == "google.protobuf.Value"):
		case field.Message() != nil && field.IsList():
			plant(m.Mutable(field).List().AppendMutable().Message(), depth-1)
		case field.Message() != nil:
			plant(m.Mutable(field).Message(), depth-1)
		case field.Kind() == protoreflect.BytesKind && !field.IsList():
			m.Set(field, protoreflect.ValueOfBytes([]byte(secret)))
		case field.Kind() != protoreflect.StringKind || specNames[string(field.Name())] || len(options.GetValues()) > 0:
		case field.IsList():
			m.Mutable(field).List().Append(text)
		default:
			m.Set(field, text)
		}
	}
}

func TestNoFieldOfASpecLeaks(t *testing.T) {
	b := newBundle()
	job, machine := &berthv1.Job{Name: "shop"}, &berthv1.Machine{Name: "m1"}
	plant(job.ProtoReflect(), 8)
	plant(machine.ProtoReflect(), 8)
	task := job.GetGroups()[0].GetTasks()[0]
	if task.GetEnv()["name"] != secret || task.GetTemplates()[0].GetData() != secret || job.GetSource().GetText() != secret {
		t.Fatal("the job has no secrets")
	}
	task.Driver, task.Config.Fields["image"] = "container", structpb.NewStringValue("docker://ada:"+secret+"@registry.example/shop:7")
	b.messages["job.json"] = []proto.Message{job, machine}
	for _, kind := range resource.Kinds() {
		spec := kind.New()
		plant(spec.ProtoReflect(), 8)
		r := &berthv1.Resource{Kind: kind.About().Name, Spec: resource.Encode(spec), Columns: []string{secret}}
		b.messages["resources.json"] = append(b.messages["resources.json"], r, &berthv1.Resource{Kind: "newer", Spec: r.GetSpec()})
	}
	checkClean(t, written(t, b), `"shop"`, `"container"`, "registry.example/shop:7", `"listeners"`)
}

func TestStatusAndLogsAreScrubbed(t *testing.T) {
	b := newBundle()
	b.messages["all.json"] = []proto.Message{
		&berthv1.Job{Name: "shop", Meta: map[string]string{"a": "PLANTED-in-a-spec", "b": "first line\n  PLANTED-second-line\n"}},
		&berthv1.Alloc{StatusReason: secret, Tasks: []*berthv1.TaskState{{Events: []*berthv1.TaskEvent{{Type: "unhealthy", Message: secret}, {Type: "started", Message: "pid 7"}}}}},
		&berthv1.CheckState{Output: secret},
		&berthv1.Resource{Kind: healthkind.Notification.Name, Status: &berthv1.ResourceStatus{Details: resource.Encode(&berthv1.NotificationStatus{
			Outbox: &berthv1.NotificationOutbox{Pending: &berthv1.NotificationMessage{Problems: []*berthv1.HealthProblem{{Cause: secret}}}},
		})}},
		&berthv1.JobHealth{AllocId: "a", Reason: secret},
		&berthv1.Evaluation{StatusReason: "cannot use PLANTED-in-a-spec"},
		&berthv1.Namespace{Description: secret, Meta: map[string]string{"a": secret}},
		&berthv1.Node{Meta: map[string]string{"a": secret}, Conditions: []*berthv1.NodeCondition{{Type: "own", Message: secret, Evidence: []string{secret}}}},
		&berthv1.NodeCondition{Type: berthv1.ConditionBondDegraded, Message: secret},
		&berthv1.NodeCondition{Type: berthv1.ConditionOVNUplinkDown, Message: secret},
	}
	var log strings.Builder
	for _, l := range []*slog.Logger{slog.New(slog.NewTextHandler(&log, nil)), slog.New(slog.NewJSONHandler(&log, nil))} {
		l.Info("kept", "error", fmt.Errorf("job %q: parsing %q: invalid syntax", "shop", `PLANTED-1 "PLANTED-2" \ PLANTED-3`))
		l.Info("a", "error", "cannot run PLANTED-second-line", "command", []string{"ipmitool", "-P", "PLANTED-4"}, "api_token", "PLANTED-5")
		l.Info("b", "url", "https://ada:PLANTED-6@example.com/x?sig=PLANTED-7", "header", "Bearer PLANTED-8abc")
		l.Info("c berthjoin.PLANTED-9 eyJPLANTEDxx.PLANTEDxx.PLANTED", "pem", "-----BEGIN EC PRIVATE KEY-----\nPLANTED\n-----END EC PRIVATE KEY-----")
	}
	b.texts["servers/s1/log.txt"] = log.String()
	checkClean(t, written(t, b), "pid 7", `job \"shop\": parsing \"(redacted)\": invalid syntax`, "example.com/x", `"msg":"kept"`)
}

func FuzzScrubLog(f *testing.F) {
	f.Add(`a "b" \ c`, true)
	f.Fuzz(func(t *testing.T, around string, json bool) {
		var log strings.Builder
		l := slog.New(slog.NewTextHandler(&log, nil))
		if json {
			l = slog.New(slog.NewJSONHandler(&log, nil))
		}
		l.Info("m", "error", fmt.Errorf("parsing %q", around+secret+around))
		checkClean(t, newScrubber(nil, nil).log(log.String()))
	})
}
