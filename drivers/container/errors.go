package container

import (
	"errors"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/containerd/errdefs/pkg/errgrpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/berthd/berth/problem"
)

// isNotFound reports whether containerd does not have the object, or the process has exited.
func isNotFound(err error) bool { return errdefs.IsNotFound(err) || status.Code(err) == codes.NotFound }

// runtimeErrors are the messages of OCI runtimes that a retry cannot fix, with the field at fault.
var runtimeErrors = []struct{ phrase, field string }{
	{`exec: "`, "config.command"},
	{"executable file", "config.command"},
	{"error finding executable", "config.command"},
	{"error mounting", "config.mounts"},
	{"chdir to cwd", "config.work_dir"},
	{"setting rlimit", "config.ulimits"},
	{"/proc/sys/", "config.sysctls"},
	{`sysctl "`, "config.sysctls"},
	{"for seccomp", "config.seccomp"},
}

// toProblem turns an error from containerd or the host into a problem. It returns nil for nil.
func toProblem(action string, err error) error {
	if _, ok := errors.AsType[*problem.Error](err); ok || err == nil {
		return err
	}
	text := err.Error()
	if _, ok := status.FromError(err); ok {
		text = errgrpc.ToNative(err).Error()
	}
	text = strings.ReplaceAll(text, ": unknown: unknown", ": unknown")
	text = strings.TrimSuffix(text, ": unknown")
	// Each layer between containerd and the process adds a prefix.
	for _, prefix := range []string{"OCI runtime create failed: ", "unable to start container process: ", "error during container init: "} {
		if _, cause, ok := strings.Cut(text, prefix); ok {
			text = cause
		}
	}
	switch {
	case strings.Contains(text, "no space left on device"):
		return problem.New(problem.Exhausted, "", "cannot %s: %s", action, text).WithRemedy("free disk space on the node")
	case errdefs.IsUnavailable(err) || status.Code(err) == codes.Unavailable:
		return problem.New(problem.Unavailable, "", "cannot %s: containerd is unavailable: %s", action, text)
	}
	for _, e := range runtimeErrors {
		if strings.Contains(text, e.phrase) {
			return problem.New(problem.Invalid, e.field, "%s", text)
		}
	}
	return problem.New(problem.Unavailable, "", "cannot %s: %s", action, text)
}
