// Package artifacts is the hook that downloads a task's artifacts, using package artifact.
package artifacts

import (
	"context"
	"fmt"
	"os"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/agent/internal/core/taskfile"
	"github.com/berthd/berth/agent/internal/workload/artifact"
	"github.com/berthd/berth/drivers/egress"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Hook downloads artifacts.
type Hook struct {
	hook.SetupOnly
	Egress *egress.Policy
}

// Name implements hook.Hook.
func (Hook) Name() string { return "artifacts" }

// PerTask implements hook.PerTask.
func (Hook) PerTask() {}

// FailureEvent implements hook.EventNamer.
func (Hook) FailureEvent() string { return "files failed" }

// Setup downloads the artifacts that the task does not have yet.
func (h Hook) Setup(ctx context.Context, t *hook.Task) (hook.Result, error) {
	for i := range t.Spec.GetArtifacts() {
		if err := h.fetch(ctx, t, i); err != nil {
			return hook.Result{}, err
		}
	}
	return hook.Result{}, nil
}

func (h Hook) fetch(ctx context.Context, t *hook.Task, i int) error {
	all := t.Spec.GetArtifacts()
	a, err := interpolate(t, all[i], fmt.Sprintf("tasks[%s].artifacts[%d]", t.Spec.GetName(), i))
	if err != nil {
		return err
	}
	records := taskfile.RecordDir(t.Resolved.Dirs)
	if err := os.MkdirAll(records, 0o700); err != nil {
		return err
	}
	fetched, err := artifact.Fetch(ctx, artifact.Request{
		Artifact: a, TaskDir: t.Resolved.Dirs.Task, Private: records, User: t.Resolved.User, Egress: h.Egress.For(t.Job.GetByTenant()),
		Progress: func(message string) { t.Progress("fetching", message) },
	})
	if err != nil || !fetched {
		return err
	}
	message := fmt.Sprintf("artifact %d of %d, into %q", i+1, len(all), a.GetDestination())
	if a.GetChecksum() == "" && a.GetOptions()["ref"] == "" {
		message += "; it has no checksum"
	}
	t.Event("fetched", message)
	return t.Fault("fetched")
}

// interpolate returns a copy of a with every ${...} expanded.
func interpolate(t *hook.Task, a *berthv1.Artifact, field string) (*berthv1.Artifact, error) {
	a = proto.CloneOf(a)
	for name, text := range map[string]*string{"source": &a.Source, "destination": &a.Destination, "checksum": &a.Checksum} {
		v, err := t.Expand(field+"."+name, *text)
		if err != nil {
			return nil, err
		}
		*text = v
	}
	for name, values := range map[string]map[string]string{"headers": a.Headers, "options": a.Options} {
		for k, text := range values {
			v, err := t.Expand(field+"."+name+"."+k, text)
			if err != nil {
				return nil, err
			}
			values[k] = v
		}
	}
	return a, nil
}
