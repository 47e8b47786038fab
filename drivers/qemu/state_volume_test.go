package qemu

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/qemu/machine"
	"github.com/berthd/berth/problem"
)

func TestInterruptedWriteLeavesPreviousState(t *testing.T) {
	content := make([]byte, 2*slotBytes)
	if got := newestSlot(content); got.generation != 0 {
		t.Fatalf("a blank volume has %v", got)
	}
	copy(content[slotBytes:], (&slot{1, writerID{1}, []byte("old")}).encode())
	copy(content, (&slot{2, writerID{2}, []byte("new")}).encode())
	if got := newestSlot(content); string(got.payload) != "new" || got.writer != (writerID{2}) {
		t.Errorf("got %v, want the new state", got)
	}
	for i := range slotHeaderBytes + len("new") {
		content[i] ^= 0xff
		if got := newestSlot(content); string(got.payload) != "old" {
			t.Errorf("with byte %d damaged: got %q", i, got.payload)
		}
		content[i] ^= 0xff
	}
}

func TestStateFollowsItsVolume(t *testing.T) {
	if _, err := exec.LookPath("qemu-img"); err != nil {
		t.Skip("qemu-img is not installed")
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	file := filepath.Join(t.TempDir(), "state.raw")
	must(errors.Join(os.WriteFile(file, nil, 0o600), os.Truncate(file, 2*slotBytes)))
	node := func() *drivers.Task {
		task := &drivers.Task{
			Name: "vm", Dirs: drivers.Dirs{Shared: t.TempDir(), Task: t.TempDir(), State: t.TempDir()},
			Config:  &structpb.Struct{Fields: map[string]*structpb.Value{"state_volume": structpb.NewStringValue("state")}},
			Volumes: []drivers.Volume{{Name: "state", ID: "pool/id", SizeMiB: 8, Blockdev: fmt.Sprintf(`{"driver":"file","filename":%q}`, file)}},
		}
		must(makeLocalDir(task))
		return task
	}
	write := func(task *drivers.Task, text string) {
		must(os.WriteFile(filepath.Join(homeDir(task), machine.FirmwareVars), []byte(text), 0o600))
	}
	boot := func(task *drivers.Task, want string) {
		t.Helper()
		must(withState(t.Context(), task, func() error { return nil }))
		if got, err := os.ReadFile(filepath.Join(homeDir(task), machine.FirmwareVars)); string(got) != want {
			t.Fatalf("the VM boots with %q (%v), want %q", got, err, want)
		}
	}
	a, b := node(), node()
	write(a, "existing")
	boot(a, "existing")
	write(a, "unsaved")
	boot(a, "unsaved")
	write(a, "saved")
	must(saveState(t.Context(), a, false))
	boot(b, "saved")

	write(a, "fenced")
	if err := saveState(t.Context(), a, false); !problem.Is(err, problem.Conflict) {
		t.Errorf("a fenced node saves: %v", err)
	}
	boot(a, "saved")
	write(a, "reverted away")
	must(distrustState(a))
	before := isStateDistrusted(a)
	if boot(a, "saved"); !before || isStateDistrusted(a) {
		t.Errorf("distrusted before the boot: %t, and after it: %t", before, isStateDistrusted(a))
	}
}
