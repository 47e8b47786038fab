package interactive

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"slices"
	"strconv"
	"time"

	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/agent/internal/core/taskfile"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/workload/tasktool"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// sessionVariable is set in the task of a session.
const sessionVariable = "BERTH_SESSION"

// Hook prepares the directory of a task whose main process is the tool: that of a session or of a cluster check.
type Hook struct{ hook.SetupOnly }

// Name implements hook.Hook.
func (Hook) Name() string { return "session" }

// Setup installs the tool, and creates the directory for uploads.
func (Hook) Setup(_ context.Context, t *hook.Task) (hook.Result, error) {
	if t.Job.IsCheck() && Supports(t.Spec.GetDriver()) {
		return hook.Result{}, hook.Transient(Install(t.Resolved.Dirs.Task))
	}
	if t.Job.GetSession() == nil || t.Spec.IsInjected() {
		return hook.Result{}, nil
	}
	root, err := os.OpenRoot(t.Resolved.Dirs.Task)
	if err != nil {
		return hook.Result{}, hook.Transient(err)
	}
	defer root.Close()
	if err = root.Mkdir(tasktool.WorkDir, 0o777); err == nil {
		err = root.Chmod(tasktool.WorkDir, 0o777) // override the umask
	}
	if err == nil || errors.Is(err, fs.ErrExist) {
		err = Install(t.Resolved.Dirs.Task)
	}
	return hook.Result{Env: map[string]string{sessionVariable: t.Job.GetName()}}, hook.Transient(err)
}

// Wrap changes a task's own copy of its config, so that the tool runs the command if the task is that of a session.
// As with any entrypoint, the ENTRYPOINT and CMD of an image do not apply.
func Wrap(job *berthv1.Job, task *berthv1.Task, config *structpb.Struct) {
	s, fields := job.GetSession(), config.GetFields()
	if s == nil || task.IsInjected() || fields == nil {
		return
	}
	var words []*structpb.Value
	for _, word := range []string{ToolPath, "session", s.GetIdleTimeout().AsDuration().String(), strconv.FormatBool(s.GetEphemeral())} {
		words = append(words, structpb.NewStringValue(word))
	}
	for _, word := range append(fields["entrypoint"].GetListValue().GetValues(), fields["command"]) {
		if word.GetStringValue() != "" {
			words = append(words, word)
		}
	}
	words = slices.Concat(words, fields["args"].GetListValue().GetValues())
	if task.GetDriver() == "container" {
		fields["entrypoint"] = structpb.NewListValue(&structpb.ListValue{Values: words[:1]})
		delete(fields, "command")
	} else {
		fields["command"] = words[0]
	}
	fields["args"] = structpb.NewListValue(&structpb.ListValue{Values: words[1:]})
}

// IsSession reports whether a task is that of a session.
func IsSession(t *drivers.Task) bool { return t.Env[sessionVariable] != "" }

// Status returns what the task of a session reports, or nil.
func Status(t *drivers.Task) *berthv1.InteractiveSessionStatus {
	if !IsSession(t) {
		return nil
	}
	var s tasktool.Status
	if data, err := taskfile.Read(t.Dirs.Task, tasktool.StatusFile, 1024); err != nil || json.Unmarshal(data, &s) != nil {
		return nil
	}
	valid := func(t time.Time) *timestamppb.Timestamp {
		if stamp := timestamppb.New(t); !t.IsZero() && stamp.IsValid() {
			return stamp
		}
		return nil
	}
	return &berthv1.InteractiveSessionStatus{Clients: s.Clients, LastActivity: valid(s.LastActivity), IdleDeadline: valid(s.IdleDeadline), Warned: s.Warned}
}

// WatchInput returns a channel with the frames of in. If the task is a session's, they keep it from being idle.
func WatchInput(ctx context.Context, t *drivers.Task, in <-chan *berthv1.StreamFrame) <-chan *berthv1.StreamFrame {
	if !IsSession(t) {
		return in
	}
	out := make(chan *berthv1.StreamFrame)
	go func() {
		for touched := (time.Time{}); ; {
			var f *berthv1.StreamFrame
			select {
			case f = <-in:
			case <-ctx.Done():
				return
			}
			if time.Since(touched) > time.Second/4 {
				touched = time.Now()
				touch(t.Dirs.Task, touched)
			}
			select {
			case out <- f:
			case <-ctx.Done():
				return
			}
		}
	}()
	return out
}

func touch(taskDir string, now time.Time) {
	if root, err := os.OpenRoot(taskDir); err == nil {
		_ = root.Chtimes(tasktool.UsedFile, now, now) // the session may not have started
		_ = root.Close()
	}
}
