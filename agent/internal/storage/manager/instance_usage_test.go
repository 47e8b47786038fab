package manager_test

import (
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/agent/internal/storage/directory"
	"github.com/berthd/berth/agent/internal/storage/manager"
	sharedstorage "github.com/berthd/berth/drivers/storage"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestStatReportsSnapshotsInVMDisks(t *testing.T) {
	if _, err := exec.LookPath("qemu-io"); err != nil {
		t.Skip("qemu-io is not installed")
	}
	root, dataDir, log := t.TempDir(), t.TempDir(), slog.New(slog.DiscardHandler)
	mark := filepath.Join(root, sharedstorage.MarkFile)
	if err := os.WriteFile(mark, []byte(`{"name":"fast"}`), 0o600); err != nil {
		t.Fatal(err)
	}
	m := manager.New(manager.Config{DataDir: dataDir, RunDir: t.TempDir(), Storage: map[string]string{"fast": root}, OnChange: func() {}, Log: log})
	v := instanceVolume(&berthv1.SharedDirectory{Storage: "fast", Path: "a/t-machine"})
	state := v.GetVolume().GetState()
	do := func(action berthv1.VolumeOrder_Action) *berthv1.VolumeResult {
		t.Helper()
		result, err := m.Serve(t.Context(), &berthv1.VolumeOrder{Action: action, Access: v}, nil)
		if err != nil {
			t.Fatal(err)
		}
		return result
	}
	state.Pool = "local"
	do(berthv1.VolumeOrder_create)
	for _, dir := range []string{directory.New(dataDir, log).Path(storage.Image{ID: state.GetId()}), root + "/a"} {
		const script = `mkdir -p "$0"; cd "$0"; qemu-img create -f qcow2 d.qcow2 16M; qemu-io -c "write 0 4M" d.qcow2
			qemu-img snapshot -c s d.qcow2; qemu-io -c "write 2M 6M" d.qcow2`
		if out, err := exec.Command("sh", "-ec", script, dir+"/t-machine").CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
	result := do(berthv1.VolumeOrder_stat)
	if h := result.GetHandle(); h["snapshots/local"] != "5" || h["snapshots/fast"] != "5" || h["used/fast"] != "11" || result.GetSurvey().GetSnapshotMib() != 14 {
		t.Errorf("got %v", result)
	}

	state.Pool, state.Handle = "fast", result.GetHandle()
	if err := os.Remove(mark); err != nil {
		t.Fatal(err)
	}
	if h := do(berthv1.VolumeOrder_stat).GetHandle(); len(h) != 2 || h["snapshots/fast"] != "5" || h["used/fast"] != "11" {
		t.Errorf("without the storage and a local directory: got %v", h)
	}
}
