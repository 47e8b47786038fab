package qemu

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/qemu/internal/snapshot"
	"github.com/berthd/berth/drivers/qemu/machine"
)

// A restore is cancelled while it writes the volumes, so its firmware state is still staged at the next start.
func TestLaterRestorePrevailsOverCancelledOne(t *testing.T) {
	for _, c := range []struct {
		stateVolume, record string
		// later is the state of the backup that the second restore has left, if that was a whole one.
		later, want string
	}{
		{"state", "reverted first", "", "staged"},
		{"state", "", "", "staged"},
		{"state", "reverted second", "later", "current"},
		{"", "reverted first", "later", "staged"},
		{"", "reverted second", "later", "later"},
		{"", "reverted second", "", "current"},
	} {
		spec := &drivers.Task{
			Name: "vm", Dirs: drivers.Dirs{Shared: t.TempDir(), Task: t.TempDir(), State: t.TempDir()},
			Config:  &structpb.Struct{Fields: map[string]*structpb.Value{"state_volume": structpb.NewStringValue(c.stateVolume)}},
			Volumes: []drivers.Volume{{Name: "state"}},
		}
		must := func(errs ...error) {
			t.Helper()
			if err := errors.Join(errs...); err != nil {
				t.Fatal(err)
			}
		}
		must(makeLocalDir(spec))
		vars := filepath.Join(homeDir(spec), machine.FirmwareVars)
		must(os.WriteFile(vars, []byte("staged"), 0o600))
		files, err := readStateFiles(homeDir(spec), machine.FirmwareVars)
		must(err, (&vmState{Files: files}).write(filepath.Join(homeDir(spec), vmStateFile+restoredSuffix)))

		commit := &drivers.Commit{File: filepath.Join(t.TempDir(), "progress"), Suffix: "first", Write: func() error { return nil }}
		must((&task{spec: spec}).commitThen(&snapshot.Index{Restore: true}, commit, func() error { return nil })())
		if c.record != "" { // otherwise the VM starts on another node
			must(os.WriteFile(commit.File, []byte(c.record), 0o600))
		}
		if c.later != "" {
			must((&vmState{Files: stateFiles{machine.FirmwareVars: []byte(c.later)}}).write(commit.StateFile()))
		}
		must(os.WriteFile(vars, []byte("current"), 0o600), restoreFromIndex(t.Context(), spec))
		if got, _ := os.ReadFile(vars); string(got) != c.want {
			t.Errorf("%+v: the UEFI variables are %q", c, got)
		}
	}
}
