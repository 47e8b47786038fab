package ovn

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/berthd/berth/internal/lib/daemon"
)

func TestSupervisor(t *testing.T) {
	if err := Host.Check(); err != nil {
		t.Skip(err)
	}
	s := Switch{Dir: filepath.Join(t.TempDir(), strings.Repeat("long", 30))}
	if err := os.Mkdir(s.Dir, 0o700); err != nil {
		t.Fatal(err)
	}
	d, supervisor := s.Database(), &daemon.Supervisor{Log: slog.New(slog.DiscardHandler)}
	defer d.Stop()
	// ensure returns the PID of the daemon once that is not the given one.
	ensure := func(not int) int {
		t.Helper()
		for end := time.Now().Add(time.Minute); ; time.Sleep(10 * time.Millisecond) {
			err := d.Ensure(t.Context(), supervisor)
			if pid := d.PID(); err == nil && pid != 0 && pid != not {
				return pid
			} else if time.Now().After(end) {
				t.Fatalf("PID %d, error %v", pid, err)
			}
		}
	}
	pid := ensure(0)
	const text = `a "quoted", <odd> = value \ é`
	if _, err := s.Ctl(t.Context(), "--no-wait", "init", "--", "set", "Open_vSwitch", ".", "external_ids:key="+Quote(text)); err != nil {
		t.Fatal(err)
	}
	if rows, err := s.Select(t.Context(), "Open_vSwitch", "external_ids"); err != nil || rows[0].Map("external_ids")["key"] != text {
		t.Errorf("Select() = %v, %v", rows, err)
	}

	supervisor = &daemon.Supervisor{Log: supervisor.Log}
	if err := os.Truncate(d.LogFile(), daemon.MaxLogBytes+1); err != nil {
		t.Fatal(err)
	}
	if got := ensure(0); got != pid {
		t.Errorf("a new supervisor replaced process %d with %d", pid, got)
	}
	if info, err := os.Stat(d.LogFile()); err != nil || info.Size() > daemon.MaxLogBytes {
		t.Errorf("the log was not rotated: %v", err)
	}

	d.Revision = "2"
	pid = ensure(pid)

	syscall.Kill(pid, syscall.SIGSTOP) // it must be killed
	d.Revision = "3"
	pid = ensure(pid)

	syscall.Kill(pid, syscall.SIGKILL)
	if err := os.WriteFile(filepath.Join(s.Dir, "conf.db"), []byte("corrupt"), 0o600); err != nil {
		t.Fatal(err)
	}
	ensure(pid)
	if err := d.Stop(); err != nil || d.PID() != 0 {
		t.Errorf("Stop() = %v, and PID %d is running", err, d.PID())
	}
}

func TestCheckNamesThePackages(t *testing.T) {
	err := Role{Programs: []string{"ovn-absent"}, Component: Host.Component}.Check()
	if err == nil || !strings.Contains(err.Error(), "apt install ovn-host") {
		t.Errorf("Check() = %v", err)
	}
}
