package manager_test

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/berthd/berth/agent/internal/storage/manager"
	"github.com/berthd/berth/agent/internal/storage/storagetest"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// fakeVM is a stopped VM without disks of its own. It calls the hooks before and after the pools' work.
type fakeVM struct {
	drivers.VolumeUser
	drivers.VolumeSnapshotter
	afterTake, beforeReplace func() error
}

func (vm *fakeVM) SnapshotWith(_ context.Context, _ string, _ *drivers.SnapshotRequest, with *drivers.SnapshotVolumes) (bool, error) {
	return false, errors.Join(with.Take(false), vm.afterTake())
}

func (vm *fakeVM) RevertWith(_ context.Context, _, _ string, _ bool, _ drivers.Devices, _ *drivers.Commit, replace func() error) error {
	return errors.Join(vm.beforeReplace(), replace())
}

// vmNode has a VM with two open volumes, of which the second is encrypted.
type vmNode struct {
	*storagetest.Node
	*fakeVM
	t       *testing.T
	servers *storagetest.Servers
	pool    string
	volumes []*berthv1.VolumeAccess
	keyFile string
}

func newVMNode(t *testing.T) *vmNode {
	nothing := func() error { return nil }
	n := &vmNode{fakeVM: &fakeVM{afterTake: nothing, beforeReplace: nothing}, t: t, servers: &storagetest.Servers{}, pool: t.TempDir()}
	n.Node = storagetest.NewNode(t, n.servers, nil)
	n.restart()
	for _, encrypted := range []bool{false, true} {
		v := n.servers.Volume(localPool(n.pool), &berthv1.VolumeSpec{SizeMib: 1, Content: "disk", Encrypted: encrypted})
		n.Do(berthv1.VolumeOrder_create, v, "")
		n.volumes, n.keyFile = append(n.volumes, v), n.Use(storagetest.Claim("a", v)).Disk.Secrets["luks"]
	}
	return n
}

func (n *vmNode) restart() {
	n.Manager = manager.New(manager.Config{
		NodeID: n.ID, DataDir: n.Dir, RunDir: filepath.Join(n.Dir, "run"), Servers: n.servers, OnChange: func() {}, Log: slog.New(slog.DiscardHandler),
		VMs: func(string) []manager.VM { return []manager.VM{{VolumeUser: n.fakeVM, ID: "id", Task: "vm"}} },
	})
}

func (n *vmNode) order(action berthv1.VolumeOrder_Action) (*berthv1.VolumeResult, error) {
	return n.Serve(n.t.Context(), &berthv1.VolumeOrder{Action: action, Name: "s", Volumes: n.volumes, Vm: &berthv1.VMOperation{
		Id: action.String(), AllocId: "a", Snapshot: &berthv1.VMSnapshot{Id: "s.1", Task: "vm"},
	}}, nil)
}

func (n *vmNode) complete(action berthv1.VolumeOrder_Action) {
	n.t.Helper()
	if result, err := n.order(action); err != nil || result.GetUnfinished() != "" {
		n.t.Fatalf("%s: %v, %v", action, result, err)
	}
}

// file returns the path of a volume's current content.
func (n *vmNode) file(i int) string {
	opened, _, err := n.Lookup(storagetest.Claim("a", n.volumes[i]))
	var blockdev struct {
		Filename string
		File     struct{ Filename string }
	}
	if err != nil || opened.Disk == nil || json.Unmarshal([]byte(opened.Disk.Blockdev), &blockdev) != nil {
		n.t.Fatalf("volume %d is not open: %v", i, err)
	}
	return cmp.Or(blockdev.Filename, blockdev.File.Filename)
}

// write sets the last stored byte of each volume.
func (n *vmNode) write(b byte) {
	for i := range n.volumes {
		data, err := os.ReadFile(n.file(i))
		if err != nil {
			n.t.Fatal(err)
		}
		data[len(data)-1] = b
		if err := os.WriteFile(n.file(i), data, 0o600); err != nil {
			n.t.Fatal(err)
		}
	}
}

func (n *vmNode) want(b byte) {
	n.t.Helper()
	for i := range n.volumes {
		if data, err := os.ReadFile(n.file(i)); err != nil || data[len(data)-1] != b {
			n.t.Errorf("volume %d does not have content %d: %v", i, b, err)
		}
	}
}

func (n *vmNode) snapshotFile(i int) string {
	return filepath.Join(filepath.Dir(n.file(i)), "snapshots", "s.1.raw")
}

func TestRepeatedVMOrders(t *testing.T) {
	n := newVMNode(t)
	succeed := n.afterTake
	n.afterTake = func() error { return errors.New("the guest is frozen") }
	if _, err := n.order(berthv1.VolumeOrder_snapshot_vm); err == nil {
		t.Fatal("the snapshot succeeded")
	}
	for i := range n.volumes {
		if _, err := os.Stat(n.snapshotFile(i)); err == nil {
			t.Errorf("a failed snapshot has left a part on volume %d", i)
		}
	}
	n.afterTake = succeed
	for b := range byte(2) { // the answer to the first order is lost
		n.write(b + 1)
		n.restart()
		n.complete(berthv1.VolumeOrder_snapshot_vm)
	}
	n.write(3)
	n.complete(berthv1.VolumeOrder_revert_vm)
	if _, err := os.Stat(n.keyFile); err != nil {
		t.Errorf("the VM cannot open its encrypted volume: %v", err)
	}
	n.want(2)
	n.write(4)
	n.restart()
	n.complete(berthv1.VolumeOrder_revert_vm)
	n.want(4)
}

func TestInterruptedRevertOfVM(t *testing.T) {
	n := newVMNode(t)
	n.write(1)
	n.complete(berthv1.VolumeOrder_snapshot_vm)
	n.write(2)
	second := n.snapshotFile(1)
	hide := func() error { return os.Rename(second, second+".hidden") }
	show := func() {
		if err := os.Rename(second+".hidden", second); err != nil {
			t.Fatal(err)
		}
	}
	if err := hide(); err != nil {
		t.Fatal(err)
	}
	_, err := n.order(berthv1.VolumeOrder_revert_vm)
	wantError(t, err, problem.Conflict, "cannot revert volume")
	n.want(2)
	show()

	n.beforeReplace = hide
	if result, err := n.order(berthv1.VolumeOrder_revert_vm); err != nil || result.GetUnfinished() == "" {
		t.Fatalf("half of a revert returned %v, %v", result, err)
	}
	n.restart()
	_, err = n.Open(t.Context(), storagetest.Claim("a", n.volumes[0]))
	wantError(t, err, problem.Unavailable, "are incomplete")
	show()
	n.complete(berthv1.VolumeOrder_revert_vm)
	n.want(1)
}

// A stopped VM does not open its volumes again, so a repeated revert must attach those that the first one could not.
func TestRevertAttachesWhatItDetached(t *testing.T) {
	n := newVMNode(t)
	n.write(1)
	n.complete(berthv1.VolumeOrder_snapshot_vm)
	n.write(2)
	dir := filepath.Dir(n.file(0))
	n.beforeReplace = func() error { return os.Rename(dir, dir+".hidden") }
	if result, err := n.order(berthv1.VolumeOrder_revert_vm); err != nil || result.GetUnfinished() == "" {
		t.Fatalf("the revert of a missing volume returned %v, %v", result, err)
	}
	if _, found, _ := n.Lookup(storagetest.Claim("a", n.volumes[0])); found {
		t.Fatal("the missing volume is attached")
	}
	if err := os.Rename(dir+".hidden", dir); err != nil {
		t.Fatal(err)
	}
	n.restart()
	n.complete(berthv1.VolumeOrder_revert_vm)
	n.want(1)
}

func TestRestoreFromLostDestinationEnds(t *testing.T) {
	n := newVMNode(t)
	n.Release("a")
	result, err := n.Serve(t.Context(), &berthv1.VolumeOrder{Action: berthv1.VolumeOrder_revert_vm, Volumes: n.volumes, Vm: &berthv1.VMOperation{
		Id: "op", Restore: &berthv1.VMRestore{Place: filepath.Join(n.Dir, "gone"), Machine: "default/vm.g[0]/vm", Id: "1"},
	}}, nil)
	if err == nil || problem.Is(err, problem.Unavailable) {
		t.Errorf("the leader would repeat the order: %v, %v", result, err)
	}
}
