package command

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/workload/follow"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// watchedWriter calls cancel once text has been written.
type watchedWriter struct {
	mu     sync.Mutex
	b      strings.Builder
	text   string
	cancel func()
}

func (w *watchedWriter) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.b.Write(p)
	if w.text != "" && strings.Contains(w.b.String(), w.text) {
		w.cancel()
	}
	return len(p), nil
}

func (w *watchedWriter) String() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.b.String()
}

// TestInterrupt checks that Ctrl-C stops the watch and leaves the job alone.
func TestInterrupt(t *testing.T) {
	for _, c := range []struct {
		job, at string
		code    int
	}{
		{"huge", "Waiting for capacity", cli.ExitNotPlaced},
		{"stuck", "placed", cli.ExitInterrupted},
	} {
		spec := filepath.Join(t.TempDir(), "x.hcl")
		text := `job "` + c.job + `" { group "g" { count = 1 task "t" { driver = "exec" } } }`
		text = strings.NewReplacer("{ ", "{\n", "1 ", "1\n", " }", "\n}").Replace(text)
		if err := os.WriteFile(spec, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		out := &watchedWriter{text: c.at, cancel: cancel}
		a, _, stderr := testApp()
		a.Out = out
		code := Main(ctx, []string{"-addr", serveFake(t, newFakeCluster()), "job", "run", "-wait", "1h", spec}, Streams(a.Streams))
		if code != c.code || !strings.Contains(out.String(), "Stopped watching; the job is not affected. For details, run: berth job status "+c.job) {
			t.Errorf("%s: exit code %d, want %d\n%s%s", c.job, code, c.code, out.String(), stderr)
		}
	}
}

func TestLiveUpdatesAreAwaited(t *testing.T) {
	a, out, _ := testApp()
	a.Flags.Address = serveFake(t, newFakeCluster())
	c, err := a.API()
	if err != nil {
		t.Fatal(err)
	}
	defer a.Close()
	update := &berthv1.TaskUpdate{AppliedVersion: 1}
	task := &berthv1.TaskState{Task: "vm", Phase: berthv1.TaskState_started, LiveUpdate: update}
	allocs := []*berthv1.Alloc{{Id: "a0000000", Group: "g", JobVersion: 2, Status: berthv1.Alloc_running, Tasks: []*berthv1.TaskState{task}}}
	f := &follow.Follower{App: a, Client: c, Job: &berthv1.Job{Update: &berthv1.UpdateStrategy{}}, Version: 2, Progress: a.NewProgress()}
	if !f.AwaitsUpdate(allocs[0]) || f.ReportUpdates(t.Context(), allocs) {
		t.Error("a change in progress is not awaited")
	}
	update.FailedVersion, update.Error = 2, "no such image"
	if !f.ReportUpdates(t.Context(), allocs) || !strings.Contains(out.String(), "no such image\n  stderr, last lines\n") {
		t.Errorf("a failed change is reported as %q", out)
	}
	task.LiveUpdate = &berthv1.TaskUpdate{AppliedVersion: 2}
	if f.AwaitsUpdate(allocs[0]) {
		t.Error("an applied change is awaited")
	}
}
