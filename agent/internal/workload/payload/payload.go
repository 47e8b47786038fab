// Package payload is the hook that writes the payload of a dispatched job to a task's directory.
package payload

import (
	"context"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/agent/internal/core/taskfile"
	"github.com/berthd/berth/problem"
)

// Hook writes payloads.
type Hook struct{ hook.SetupOnly }

// Name implements hook.Hook.
func (Hook) Name() string { return "payload" }

// Setup writes the task's payload_file, which is empty if the job has no payload.
func (Hook) Setup(_ context.Context, t *hook.Task) (hook.Result, error) {
	name := t.Spec.GetPayloadFile()
	if name == "" {
		return hook.Result{}, nil
	}
	err := taskfile.Write(t.Resolved.Dirs.Task, name, t.Job.GetPayload(), taskfile.Private, t.Resolved.User)
	if problem.Is(err, problem.Invalid) {
		return hook.Result{}, err
	}
	return hook.Result{}, hook.Transient(err)
}
