package virtual

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/mock"
	"github.com/berthd/berth/internal/core/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// TestVMsMatchTheirModel applies a tenant's operations to VMs of the kind vm in random order, and crashes the
// server or an agent during a third of them. After each, the VMs, their power states, their snapshots and the
// content of all disks are as the model has them after the operation or, if its call failed, before it. No other
// volume and no temporary snapshot remains. QEMU and restic are simulated.
func TestVMsMatchTheirModel(t *testing.T) {
	bin, err := filepath.Abs("testdata/bin")
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
	for seed := range seeds(10) {
		target := t.TempDir()
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := newVMModel(t, uint64(seed), target)
				defer m.close()
				for range 3 {
					for _, i := range m.rng.Perm(len(vmOperations)) {
						for len(m.vms) == 0 {
							m.createVM("", vmState{})
						}
						name := pick(m.volumeModel, slices.Sorted(maps.Keys(m.vms)))
						t.Logf("%s: %s", name, vmOperations[i].name)
						vmOperations[i].apply(m, name, m.vms[name])
						m.writeAll()
					}
				}
			})
		})
	}
}

var vmOperations = []struct {
	name  string
	apply func(m *vmModel, name string, vm vmState)
}{
	{"create", (*vmModel).createVM},
	{"stop or start", (*vmModel).switchPower},
	{"take or delete a snapshot", (*vmModel).toggleSnapshot},
	{"revert", (*vmModel).revertVM},
	{"clone", func(m *vmModel, name string, vm vmState) { m.cloneVM(name, "", vm.disks) }},
	{"clone a snapshot", (*vmModel).cloneSnapshot},
	{"back up", (*vmModel).backUpVM},
	{"restore in place", (*vmModel).restoreInPlace},
	{"restore one disk in place", (*vmModel).restoreDisk},
	{"restore a copy", (*vmModel).restoreCopy},
	{"add a disk", (*vmModel).addDisk},
	{"delete, and create again", func(m *vmModel, name string, _ vmState) { m.deleteVM(name); m.createVM("", vmState{}) }},
	{"delete, and undelete", (*vmModel).undeleteVM},
	{"delete, and restore a backup", (*vmModel).recoverVM},
}

// vmState is the model of a VM. Its maps are immutable.
type vmState struct {
	stopped bool
	// snapshot is nil unless the VM has the snapshot "s".
	disks, snapshot map[string]content
}

type vmStates map[string]vmState

func (all vmStates) String() string {
	var lines []string
	for name, vm := range all {
		lines = append(lines, fmt.Sprintf("%s: stopped %v, snapshot %v, disks %v", name, vm.stopped, vm.snapshot != nil, vm.disks))
	}
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}

func (all vmStates) with(name string, vm vmState) vmStates {
	next := maps.Clone(all)
	next[name] = vm
	return next
}

type vmBackup struct {
	ref   *berthv1.BackupRef
	disks map[string]content
}

type vmModel struct {
	*volumeModel
	owner *tenant
	// blank is the source of the root disks.
	blank  *volume
	opened sync.Map
	vms    vmStates
	// backups has the last backup of each existing VM.
	backups map[string]vmBackup
	added   int
}

// newVMModel returns a cluster without VMs, whose backup target is a directory. The caller closes it.
func newVMModel(t *testing.T, seed uint64, target string) *vmModel {
	m := &vmModel{volumeModel: newVolumeModel(t, seed), vms: vmStates{}, backups: map[string]vmBackup{}}
	for _, a := range m.agents {
		a.crash()
		a.extra = []drivers.Driver{wholeVM{poolVM{Driver: mock.New(a.host), host: a, guests: m.guests}, &m.opened}}
		a.start()
	}
	m.setUp(target)
	m.owner = m.tenants[0]
	m.blank = m.createEmpty(m.owner, "blank", []string{"local", sharedPool}[seed%2])
	return m
}

func (m *vmModel) service() berthv1.VMServiceClient   { return berthv1.NewVMServiceClient(m.conn()) }
func (m *vmModel) allocs() berthv1.AllocServiceClient { return berthv1.NewAllocServiceClient(m.conn()) }

func (m *vmModel) info(name string) *berthv1.VMInfo {
	info, err := m.service().GetVM(m.as(m.owner), &berthv1.GetVMRequest{Namespace: m.owner.namespace, Name: name})
	m.must(nil, err)
	return info
}

// observe returns the VMs as they are, or nil and the reason while anything is unfinished or left over.
func (m *vmModel) observe() (_ vmStates, unsettled string) {
	list, err := m.service().ListVMs(m.as(m.owner), &berthv1.ListVMsRequest{Namespace: m.owner.namespace})
	if err != nil {
		return nil, err.Error()
	}
	all := vmStates{}
	for _, info := range list.GetVms() {
		vm := vmState{stopped: info.GetState() == berthv1.VMStopped, disks: map[string]content{}}
		if !vm.stopped && info.GetState() != berthv1.VMRunning || info.GetUpdating() {
			return nil, info.String()
		}
		for name, disk := range disksOf(&m.opened, info.GetAllocId()+"/"+info.GetTask()) {
			if vm.disks[name], err = disk.read(); err != nil {
				return nil, err.Error()
			}
		}
		all[info.GetName()] = vm
	}
	for v := range m.view().Volumes(m.owner.namespace) {
		x := v.GetState()
		name, disk, _ := strings.Cut(v.GetName(), ".")
		vm := all[name]
		if _, used := vm.disks[disk]; x.GetDeleteTime() != nil || x.GetId() == m.blank.id {
			continue
		} else if !used || x.GetOperation() != nil {
			return nil, "volume " + v.GetName() + " is unused or busy"
		}
		for _, s := range x.GetSnapshots() {
			if s.GetName() != "s" {
				return nil, "volume " + v.GetName() + " has the snapshot " + s.GetName()
			}
			vm.snapshot = map[string]content{}
			all[name] = vm
		}
	}
	return all, ""
}

// change makes a call that leads to next, sometimes with a crash. It reports whether the call has succeeded.
func (m *vmModel) change(next vmStates, call func(context.Context) error) bool {
	m.t.Helper()
	ctx, result, crash := m.as(m.owner), make(chan error, 1), m.rng.IntN(3) == 0
	go func() { result <- call(ctx) }()
	if crash {
		time.Sleep(time.Duration(m.rng.IntN(300)) * time.Millisecond)
		if i := m.rng.IntN(2 * len(m.agents)); i < len(m.agents) {
			m.t.Logf("crashing %s", m.agents[i].name)
			m.agents[i].crash()
			m.agents[i].start()
		} else {
			m.t.Log("crashing the server")
			m.servers[0].crash()
			m.servers[0].start()
		}
		time.Sleep(30 * time.Second)
		m.recover()
	}
	err := <-result
	if !crash {
		m.must(nil, err)
	}
	for deadline := time.Now().Add(15 * time.Minute); ; time.Sleep(time.Second) {
		switch got, unsettled := m.observe(); {
		case got != nil && got.String() == next.String():
			m.vms = next
			return err == nil
		case got != nil && err != nil && got.String() == m.vms.String():
			return false
		case time.Now().After(deadline):
			m.t.Fatalf("the call returned %v, and the VMs are\n%s\nwant\n%s\n%s", err, cmp.Or(unsettled, got.String()), next, m.describe())
		}
	}
}

func errOf(_ any, err error) error { return err }

// writeAll has each running guest write one counter to all of its disks.
func (m *vmModel) writeAll() {
	for _, name := range slices.Sorted(maps.Keys(m.vms)) {
		vm, info := m.vms[name], m.info(name)
		if vm.stopped {
			continue
		}
		m.writes++
		block, text := m.rng.IntN(3), fmt.Sprint(name, "#", m.writes)
		vm.disks = maps.Clone(vm.disks)
		for disk, d := range disksOf(&m.opened, info.GetAllocId()+"/"+info.GetTask()) {
			m.must(nil, d.write(block, text))
			vm.disks[disk] = vm.disks[disk].with(block, text)
		}
		m.vms[name] = vm
	}
}

// freeVMName returns one of three names. If all are in use, it deletes a VM other than keep.
func (m *vmModel) freeVMName(keep string) string {
	for {
		names := slices.DeleteFunc([]string{"a", "b", "c"}, func(name string) bool { return name == keep })
		for _, name := range names {
			if _, used := m.vms[name]; !used {
				return name
			}
		}
		name := pick(m.volumeModel, names)
		m.deleteVM(name)
	}
}

func (m *vmModel) createVM(string, vmState) {
	name, blank := m.freeVMName(""), content{m.blank.content.sizeMiB, map[int]string{}}
	spec := &berthv1.VM{Size: "tiny", Disks: []*berthv1.VMDisk{{Name: "root", Clone: m.blank.name}, {Name: "data", SizeMib: blank.sizeMiB}}}
	m.change(m.vms.with(name, vmState{disks: map[string]content{"root": blank, "data": blank}}), func(ctx context.Context) error {
		return errOf(berthv1.NewResourceServiceClient(m.conn()).SetResource(ctx, &berthv1.SetResourceRequest{
			Kind: "vm", Namespace: m.owner.namespace, Name: name, Spec: resource.Encode(spec), Check: true,
		}))
	})
}

func (m *vmModel) deleteVM(name string) {
	next := maps.Clone(m.vms)
	delete(next, name)
	for _, exists := m.vms[name]; exists; _, exists = m.vms[name] {
		m.change(next, func(ctx context.Context) error {
			return errOf(berthv1.NewResourceServiceClient(m.conn()).DeleteResource(ctx, &berthv1.DeleteResourceRequest{Kind: "vm", Namespace: m.owner.namespace, Name: name}))
		})
	}
	m.await("the purge of the job", func() bool { return m.view().Job(m.owner.namespace, name) == nil })
	delete(m.backups, name)
}

func (m *vmModel) switchPower(name string, vm vmState) {
	q := &berthv1.PowerAllocRequest{AllocId: m.info(name).GetAllocId(), Action: berthv1.PowerStart}
	if vm.stopped = !vm.stopped; vm.stopped {
		q.Action, q.Force = berthv1.PowerStop, true
	}
	m.change(m.vms.with(name, vm), func(ctx context.Context) error { return errOf(m.allocs().PowerAlloc(ctx, q)) })
}

func (m *vmModel) toggleSnapshot(name string, vm vmState) {
	id, had := m.info(name).GetAllocId(), vm.snapshot != nil
	if vm.snapshot = vm.disks; had {
		vm.snapshot = nil
	}
	m.change(m.vms.with(name, vm), func(ctx context.Context) error {
		if had {
			return errOf(m.allocs().DeleteAllocSnapshot(ctx, &berthv1.DeleteAllocSnapshotRequest{AllocId: id, Name: "s"}))
		}
		return errOf(m.allocs().SnapshotAlloc(ctx, &berthv1.SnapshotAllocRequest{AllocId: id, Name: "s"}))
	})
}

// withSnapshot returns a VM that has a snapshot, and has written since unless it is stopped.
func (m *vmModel) withSnapshot(name string) vmState {
	for m.vms[name].snapshot == nil {
		m.toggleSnapshot(name, m.vms[name])
	}
	m.writeAll()
	return m.vms[name]
}

func (m *vmModel) revertVM(name string, _ vmState) {
	vm, id := m.withSnapshot(name), m.info(name).GetAllocId()
	vm.disks = vm.snapshot
	m.change(m.vms.with(name, vm), func(ctx context.Context) error {
		return errOf(m.allocs().RevertAlloc(ctx, &berthv1.RevertAllocRequest{AllocId: id, Name: "s"}))
	})
}

func (m *vmModel) cloneVM(name, snapshot string, disks map[string]content) {
	q := &berthv1.CloneVMRequest{Namespace: m.owner.namespace, Name: name, NewName: m.freeVMName(name), Snapshot: snapshot, Stopped: m.rng.IntN(4) == 0}
	m.change(m.vms.with(q.GetNewName(), vmState{stopped: q.GetStopped(), disks: disks}), func(ctx context.Context) error {
		return errOf(lastFrame(m.service().CloneVM(ctx, q)))
	})
}

func (m *vmModel) cloneSnapshot(name string, _ vmState) {
	m.cloneVM(name, "s", m.withSnapshot(name).snapshot)
	m.toggleSnapshot(name, m.vms[name]) // the clone must not need it
}

func (m *vmModel) backUpVM(name string, vm vmState) {
	var last *berthv1.CopyFrame
	id := m.info(name).GetAllocId()
	if m.change(m.vms, func(ctx context.Context) (err error) {
		last, err = lastFrame(berthv1.NewBackupServiceClient(m.conn()).BackupAlloc(ctx, &berthv1.BackupAllocRequest{AllocId: id}))
		return err
	}) {
		m.backups[name] = vmBackup{&berthv1.BackupRef{Machine: last.GetBackup().GetMachine(), Id: last.GetBackup().GetId()}, vm.disks}
	}
}

// backupOf returns a backup of a VM, which has written since unless it is stopped.
func (m *vmModel) backupOf(name string) vmBackup {
	for m.backups[name].ref == nil {
		m.backUpVM(name, m.vms[name])
	}
	m.writeAll()
	return m.backups[name]
}

func (m *vmModel) restoreInPlace(name string, _ vmState) {
	b := m.backupOf(name)
	vm, id := m.vms[name], m.info(name).GetAllocId()
	vm.disks = maps.Clone(vm.disks)
	for disk, saved := range b.disks {
		if _, exists := vm.disks[disk]; exists {
			vm.disks[disk] = saved
		}
	}
	m.change(m.vms.with(name, vm), func(ctx context.Context) error {
		return errOf(lastFrame(berthv1.NewBackupServiceClient(m.conn()).RestoreAlloc(ctx, &berthv1.RestoreAllocRequest{AllocId: id, Id: b.ref.GetId()})))
	})
}

func (m *vmModel) restoreDisk(name string, _ vmState) {
	b := m.backupOf(name)
	vm, id := m.vms[name], m.info(name).GetAllocId()
	vm.disks = maps.Clone(vm.disks)
	vm.disks["data"] = b.disks["data"]
	m.change(m.vms.with(name, vm), func(ctx context.Context) error {
		q := &berthv1.RestoreAllocRequest{AllocId: id, Id: b.ref.GetId(), Disks: []string{"data"}}
		return errOf(lastFrame(berthv1.NewBackupServiceClient(m.conn()).RestoreAlloc(ctx, q)))
	})
}

// restoreAs creates a VM from a backup, or from the recycle bin if ref is nil.
func (m *vmModel) restoreAs(name string, ref *berthv1.BackupRef, vm vmState) bool {
	return m.change(m.vms.with(name, vm), func(ctx context.Context) error {
		return errOf(lastFrame(m.service().RestoreVM(ctx, &berthv1.RestoreVMRequest{Namespace: m.owner.namespace, Name: name, Backup: ref, Stopped: vm.stopped})))
	})
}

func (m *vmModel) restoreCopy(name string, _ vmState) {
	b := m.backupOf(name)
	m.restoreAs(m.freeVMName(name), b.ref, vmState{disks: b.disks})
}

func (m *vmModel) recoverVM(name string, _ vmState) {
	b := m.backupOf(name)
	task := m.info(name).GetTask()
	m.deleteVM(name)
	if m.restoreAs(name, b.ref, vmState{disks: b.disks}) && m.info(name).GetTask() != task {
		m.t.Fatalf("the restored VM %s has a new identity", name)
	}
}

func (m *vmModel) undeleteVM(name string, vm vmState) {
	m.deleteVM(name)
	m.restoreAs(name, nil, vm)
}

func (m *vmModel) addDisk(name string, vm vmState) {
	m.added++
	disk := &berthv1.VMDisk{Name: fmt.Sprint("d", m.added), SizeMib: 1}
	vm.disks = maps.Clone(vm.disks)
	vm.disks[disk.GetName()] = content{1, map[int]string{}}
	m.change(m.vms.with(name, vm), func(ctx context.Context) error {
		return errOf(m.service().EditVM(ctx, &berthv1.EditVMRequest{Namespace: m.owner.namespace, Name: name, AddDisks: []*berthv1.VMDisk{disk}, AllowRestart: true}))
	})
}
