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
	for record, want := range map[string]string{"reverted first": "staged", "": "staged", "reverted second": "from the state volume"} {
		spec := &drivers.Task{
			Name: "vm", Dirs: drivers.Dirs{Shared: t.TempDir(), Task: t.TempDir(), State: t.TempDir()},
			Config:  &structpb.Struct{Fields: map[string]*structpb.Value{"state_volume": structpb.NewStringValue("state")}},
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
		if record != "" { // otherwise the VM starts on another node
			must(os.WriteFile(commit.File, []byte(record), 0o600))
		}
		must(os.WriteFile(vars, []byte("from the state volume"), 0o600), restoreFromIndex(t.Context(), spec))
		if got, _ := os.ReadFile(vars); string(got) != want {
			t.Errorf("after %q, the UEFI variables are %q, want %q", record, got, want)
		}
	}
}
