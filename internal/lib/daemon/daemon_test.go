package daemon

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/berthd/berth/internal/lib/delay"
)

func TestSupervisor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var starts []int64
		var began time.Time
		var probeErr error
		s, stops, failures := &Supervisor{Log: slog.New(slog.DiscardHandler)}, 0, 0
		run := func(state State, period time.Duration) {
			starts, began = nil, time.Now()
			for ; time.Since(began) < period; time.Sleep(50 * time.Millisecond) {
				s.Ensure(t.Context(), Daemon{
					Name: "d", State: state, OnFailure: func() { failures++ },
					Start: func(context.Context) error { starts = append(starts, time.Since(began).Milliseconds()); return nil },
					Stop:  func() error { stops++; return nil },
					Probe: func(context.Context) error { return probeErr },
				})
			}
		}
		run(Exited, 30*time.Second)
		if want := []int64{0, 250, 750, 1750, 3750, 7750, 15750, 23750}; !slices.Equal(starts, want) || failures != len(want) || stops != 0 {
			t.Errorf("a crashing daemon was started at %d ms, with %d failures and %d stops", starts, failures, stops)
		}
		if run(Outdated, time.Millisecond); len(starts) != 1 || stops != 1 {
			t.Errorf("an outdated daemon had %d starts and %d stops", len(starts), stops)
		}
		if run(Running, 10*time.Minute); len(starts) != 0 {
			t.Errorf("a healthy daemon was restarted at %d ms", starts)
		}
		probeErr = errors.New("no response")
		if run(Running, hungAfter+time.Minute); len(starts) != 1 || starts[0] < (hungAfter-probeInterval).Milliseconds() || stops != 2 {
			t.Errorf("a hung daemon was restarted at %d ms, with %d stops", starts, stops)
		}
	})
}

func TestStopKillsAfterTheGracePeriod(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	log, err := os.Create(path)
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	cmd := exec.Command("sh", "-c", "trap '' TERM; echo starting; echo ready; exec sleep 600")
	cmd.Stdout = log
	exited, err := Spawn(cmd)
	if err != nil || !delay.Poll(t.Context(), time.Minute, func() bool { return LastOutput(path) == "ready" }) {
		t.Fatalf("Spawn() = %v, with the output %q", err, LastOutput(path))
	}
	if err := Stop(t.Context(), 10*time.Millisecond, func() (int, bool) { return cmd.Process.Pid, cmd.Process.Signal(syscall.Signal(0)) == nil }); err != nil {
		t.Fatal(err)
	}
	<-exited
	if signal := cmd.ProcessState.Sys().(syscall.WaitStatus).Signal(); signal != syscall.SIGKILL {
		t.Errorf("the process ended with %v", signal)
	}
}

func TestRemoveLogAfterRotation(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "d.log")
	if err := os.WriteFile(path, make([]byte, MaxLogBytes+1), 0o600); err != nil {
		t.Fatal(err)
	}
	RotateLog(path)
	rotated, _ := os.ReadDir(dir)
	err := RemoveLog(path)
	if left, _ := os.ReadDir(dir); err != nil || len(rotated) != 2 || len(left) != 0 {
		t.Errorf("RemoveLog() = %v, and left %v of %v", err, left, rotated)
	}
}

func TestLogsAreBounded(t *testing.T) {
	for name, create := range map[string]func(string) (*os.File, error){"appending": CreateLog, "at an offset": os.Create} {
		path := filepath.Join(t.TempDir(), "d.log")
		log, err := create(path)
		if err != nil {
			t.Fatal(err)
		}
		for _, text := range []string{strings.Repeat("x", 3*MaxLogBytes) + "\nold\n", "\nnew\n"} {
			if _, err := log.WriteString(text); err != nil {
				t.Fatal(err)
			}
			RotateLog(path)
		}
		log.Close()
		var current syscall.Stat_t
		previous, _ := os.ReadFile(path + rotatedSuffix)
		if err := syscall.Stat(path, &current); err != nil || current.Blocks*512 > 1<<20 || LastOutput(path) != "new" ||
			len(previous) != MaxLogBytes || LastOutput(path+rotatedSuffix) != "old" {
			t.Errorf("%s: the log has %d blocks and the previous one %d bytes: %v", name, current.Blocks, len(previous), err)
		}
	}
}
