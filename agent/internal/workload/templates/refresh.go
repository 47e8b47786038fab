package templates

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/agent/internal/core/taskfile"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/lib/jsonfile"
)

const (
	batchDelay    = time.Second // batches changes that arrive together
	writeRetry    = 30 * time.Second
	scriptTimeout = time.Minute
)

// Refresh re-renders the templates of a running task. After the batching delay and the splay, it
// writes the changed files and notifies the task.
func (h *Hook) Refresh(ctx context.Context, t *hook.Task, d drivers.Driver) (hook.Refreshed, error) {
	r := h.renderer(t)
	changed := r.changedFiles(t)
	if len(changed) == 0 {
		r.due = time.Time{}
		return hook.Refreshed{}, nil
	}
	if r.due.IsZero() {
		r.due = time.Now().Add(batchDelay + splay(changed))
	}
	if time.Now().Before(r.due) {
		return hook.Refreshed{Next: r.due}, nil
	}
	if err := writeAll(t, changed); err != nil {
		r.eventOnce(t, "template failed", "keeping the previous file: "+err.Error())
		r.due = time.Now().Add(writeRetry)
		return hook.Refreshed{Next: r.due}, nil
	}
	if err := t.Fault("rerendered"); err != nil {
		return hook.Refreshed{}, err
	}
	r.due, r.lastEvent = time.Time{}, ""
	if reason := notify(ctx, t, d, changed); reason != "" || ctx.Err() != nil {
		return hook.Refreshed{Restart: reason}, nil // the next Setup or Refresh stores the hashes
	}
	if err := r.markApplied(t, changed); err != nil {
		t.Event("template failed", "the task may be notified again after an agent restart: "+err.Error())
	}
	return hook.Refreshed{}, nil
}

// changedFiles returns the files whose content differs from what the task was last notified of. It
// returns none unless all templates can be rendered.
func (r *renderer) changedFiles(t *hook.Task) []file {
	out, err := r.render(t)
	if err != nil {
		r.eventOnce(t, "template failed", "keeping the previous file: "+err.Error())
		return nil
	}
	if out.missing != "" {
		r.eventOnce(t, "waiting", "keeping the previous file: there is no "+out.missing)
	}
	if out.awaited != "" {
		return nil
	}
	if r.applied == nil { // the agent was restarted
		r.env, r.applied = out.env, map[string]string{}
		_ = jsonfile.Read(appliedPath(t), &r.applied) // at worst the task is notified again
	}
	changed := slices.DeleteFunc(out.files, func(f file) bool { return r.applied[f.spec.GetDestination()] == f.hash })
	if len(changed) == 0 {
		r.lastEvent = ""
	}
	return changed
}

func appliedPath(t *hook.Task) string {
	return filepath.Join(taskfile.RecordDir(t.Resolved.Dirs), "templates.json")
}

func (r *renderer) markApplied(t *hook.Task, files []file) error {
	for _, f := range files {
		r.applied[f.spec.GetDestination()] = f.hash
	}
	b, err := json.Marshal(r.applied)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(appliedPath(t)), 0o700); err != nil {
		return err
	}
	return atomicfile.Write(appliedPath(t), b, 0o600, atomicfile.SyncFile)
}

// splay returns a random delay, up to the longest splay of the files.
func splay(files []file) time.Duration {
	longest := time.Duration(1)
	for _, f := range files {
		longest = max(longest, f.spec.GetSplay().AsDuration())
	}
	return rand.N(longest)
}

// notify sends each distinct signal and runs each distinct script of the changed files. If any
// file requires a restart, notify does neither and returns the restart reason.
func notify(ctx context.Context, t *hook.Task, d drivers.Driver, changed []file) (restartReason string) {
	var names, signals []string
	var scripts [][]string
	restart := false
	for _, f := range changed {
		names = append(names, f.spec.GetDestination())
		switch f.spec.GetChangeMode() {
		case "none":
		case "signal":
			signals = append(signals, f.spec.GetChangeSignal())
		case "script":
			scripts = append(scripts, f.spec.GetChangeScript())
		default:
			restart = true
		}
	}
	message := "templates changed: " + strings.Join(names, ", ")
	t.Event("rendered", message)
	if restart {
		return message
	}
	slices.Sort(signals)
	for _, s := range slices.Compact(signals) {
		if err := sendSignal(ctx, d, t.Resolved.ID, s); err != nil && ctx.Err() == nil {
			t.Event("template failed", fmt.Sprintf("sending %s: %v", s, err))
		}
	}
	slices.SortFunc(scripts, slices.Compare)
	for _, s := range slices.CompactFunc(scripts, slices.Equal) {
		if err := runScript(ctx, d, t.Resolved.ID, s); err != nil && ctx.Err() == nil {
			t.Event("template failed", "change_script: "+err.Error())
		}
	}
	return ""
}

func sendSignal(ctx context.Context, d drivers.Driver, id, signal string) error {
	s, ok := drivers.As[drivers.Signaler](d, drivers.CapSignal)
	if !ok {
		return errors.New("the driver does not support signals")
	}
	return s.Signal(ctx, id, signal)
}

func runScript(ctx context.Context, d drivers.Driver, id string, command []string) error {
	x, ok := drivers.As[drivers.Execer](d, drivers.CapExec)
	if !ok {
		return errors.New("the driver does not support exec")
	}
	ctx, cancel := context.WithTimeout(ctx, scriptTimeout)
	defer cancel()
	out := &drivers.Head{Max: 300}
	exit, err := x.Exec(ctx, id, &drivers.ExecRequest{Command: command, Stdin: strings.NewReader(""), Stdout: out, Stderr: out})
	if err != nil || exit.OK() {
		return err
	}
	status := fmt.Sprintf("exit code %d", exit.Code)
	if exit.Err != "" {
		status = exit.Err
	} else if exit.Signal != 0 {
		status = fmt.Sprintf("killed by signal %d", exit.Signal)
	}
	return errors.New(strings.TrimSuffix(status+": "+out.String(), ": "))
}
