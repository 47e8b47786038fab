package exec

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/exec/shim"
	"github.com/berthd/berth/problem"
)

func TestStateVersion1IsRead(t *testing.T) {
	if r, ok := parseRecord("berth-exec 1\nboot b\nshim 7\npid 8\nstarted 9\n"); !ok || r.shim != 7 || r.pid != 8 {
		t.Errorf("parseRecord = %+v, %t", r, ok)
	}
}

func TestNewerStateIsRefusedAndKept(t *testing.T) {
	task := &drivers.Task{ID: "t", Dirs: drivers.Dirs{State: t.TempDir()}}
	path := filepath.Join(task.Dirs.State, shim.RecordFile)
	if err := os.WriteFile(path, []byte("berth-exec 99\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	d := New(Config{})
	_, startErr := d.Start(t.Context(), task)
	for op, err := range map[string]error{"Start": startErr, "Recover": d.Recover(t.Context(), task, nil), "Remove": d.Remove(t.Context(), task, nil)} {
		if !problem.Is(err, problem.Unsupported) {
			t.Errorf("%s = %v, want an unsupported error", op, err)
		}
	}
	if _, err := os.Stat(path); err != nil {
		t.Error(err)
	}
}
