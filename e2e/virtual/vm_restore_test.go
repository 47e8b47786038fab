package virtual

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/mock"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// simulateRestic puts a fast stand-in for restic on the path.
func simulateRestic(t *testing.T) {
	bin, err := filepath.Abs("testdata/bin")
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
}

// stallingVM is a wholeVM whose backup target can disappear once a restore has powered it off.
type stallingVM struct {
	wholeVM
	lab *restoreLab
}

func (d stallingVM) Start(ctx context.Context, t *drivers.Task) (*drivers.Handle, error) {
	d.lab.starts.Add(1)
	return d.wholeVM.Start(ctx, t)
}

func (d stallingVM) RestoreWith(ctx context.Context, id string, _ []drivers.DiskLayers, commit *drivers.Commit, replace func() error) error {
	if !d.lab.stall.Swap(false) {
		return replaceDisks(commit, replace)
	}
	err := errors.Join(os.Rename(d.lab.target, d.lab.target+".away"), replaceDisks(commit, replace))
	return errors.Join(err, d.Signal(ctx, id, "SIGKILL")) // as QEMU has exited
}

// restoreLab has the running VM "a", which has written since its backup.
type restoreLab struct {
	*vmModel
	client berthv1.BackupServiceClient
	target string
	backup vmBackup
	stall  atomic.Bool
	starts atomic.Int32
}

func withRestoreLab(t *testing.T, test func(*testing.T, *restoreLab)) {
	simulateRestic(t)
	synctest.Test(t, func(t *testing.T) {
		l := &restoreLab{vmModel: &vmModel{volumeModel: newVolumeModel(t, 1), vms: vmStates{}, backups: map[string]vmBackup{}}, target: filepath.Join(t.TempDir(), "target")}
		defer l.close()
		for _, a := range l.agents {
			a.crash()
			a.extra = []drivers.Driver{stallingVM{wholeVM{poolVM{Driver: mock.New(a.host), host: a, guests: l.guests}, &l.opened}, l}}
			a.start()
		}
		l.must(nil, os.Mkdir(l.target, 0o700))
		l.setUp(l.target)
		l.owner = l.tenants[0]
		l.blank = l.createEmpty(l.owner, "blank", "local")
		for len(l.vms) == 0 {
			l.createVM("", vmState{})
		}
		l.writeAll()
		l.backup, l.client = l.backupOf("a"), berthv1.NewBackupServiceClient(l.conn())
		test(t, l)
	})
}

func (l *restoreLab) restore(disks ...string) error {
	return errOf(lastFrame(l.client.RestoreAlloc(l.as(l.owner), &berthv1.RestoreAllocRequest{AllocId: l.info("a").GetAllocId(), Disks: disks})))
}

// beginStalled begins a restore that cannot finish, and returns its result.
func (l *restoreLab) beginStalled() <-chan error {
	result := make(chan error, 1)
	l.stall.Store(true)
	go func() { result <- l.restore() }()
	l.await("the reason of the restore", func() bool { return l.info("a").GetRestore().GetReason() != "" })
	return result
}

// wantShown checks the states of the VM, its job and its root volume, and that every view has a text.
func (l *restoreLab) wantShown(vmState, jobState string, volumeStatus berthv1.Volume_Status, text string) {
	l.t.Helper()
	time.Sleep(time.Minute)
	ctx, namespace, vm := l.as(l.owner), l.owner.namespace, l.info("a")
	job, jobErr := berthv1.NewJobServiceClient(l.conn()).GetJobStatus(ctx, &berthv1.GetJobStatusRequest{Namespace: namespace, Job: "a"})
	alloc, allocErr := l.allocs().GetAlloc(ctx, &berthv1.GetAllocRequest{AllocId: vm.GetAllocId()})
	volume, volumeErr := l.volumes().GetVolume(ctx, &berthv1.GetVolumeRequest{Namespace: namespace, Name: "a.root"})
	problems, healthErr := berthv1.NewHealthServiceClient(l.conn()).ListProblems(ctx, &berthv1.ListProblemsRequest{Namespace: namespace})
	l.must(nil, errors.Join(jobErr, allocErr, volumeErr, healthErr))
	if vm.GetState() != vmState || job.GetHealth().GetState() != jobState || volume.GetStatus() != volumeStatus {
		l.t.Errorf("the VM is %s, its job %s and its volume %s", vm.GetState(), job.GetHealth().GetState(), volume.GetStatus())
	}
	for view, got := range map[string]string{
		"VM": vm.GetReason(), "job": job.GetHealth().GetReason(), "allocation": alloc.GetRestore().GetSummary(), "volume": volume.GetStatusReason(), "health": problems.String(),
	} {
		if !strings.Contains(got, text) {
			l.t.Errorf("the %s has %q, want %q", view, got, text)
		}
	}
}

// wantRescued checks that the VM does not start until a restore of all its disks has succeeded.
func (l *restoreLab) wantRescued() {
	l.t.Helper()
	starts := l.starts.Load()
	l.must(nil, os.Rename(l.target+".away", l.target))
	l.wantShown(berthv1.VMFailed, berthv1.JobDegraded, berthv1.Volume_unavailable, "is incomplete")
	_, backupErr := lastFrame(l.client.BackupAlloc(l.as(l.owner), &berthv1.BackupAllocRequest{AllocId: l.info("a").GetAllocId()}))
	if diskErr := l.restore("data"); !problem.Is(backupErr, problem.Conflict) || !problem.Is(diskErr, problem.Conflict) {
		l.t.Errorf("a backup returned %v, and the restore of one disk %v", backupErr, diskErr)
	}
	if time.Sleep(time.Hour); l.starts.Load() != starts {
		l.t.Fatal("the VM has started with incomplete disks")
	}
	l.must(nil, l.restore())
	l.await("the restored VM", func() bool {
		got, _ := l.observe()
		return got.String() == vmStates{"a": {disks: l.backup.disks}}.String() && l.info("a").GetRestore() == nil
	})
}

func TestStalledRestore(t *testing.T) {
	t.Run("cancel", func(t *testing.T) {
		withRestoreLab(t, func(t *testing.T, l *restoreLab) {
			result := l.beginStalled()
			l.wantShown(berthv1.VMRestoring, berthv1.JobRestoring, berthv1.Volume_restoring, "retrying after an error")
			q := &berthv1.CancelRestoreRequest{Namespace: l.owner.namespace, Name: "a.data"}
			if _, err := l.client.CancelRestore(l.as(l.owner), q); !problem.Is(err, problem.Conflict) {
				t.Fatalf("cancelling without force: %v", err)
			}
			deletion := &berthv1.DeleteBackupsRequest{Namespace: l.owner.namespace, Ids: []string{l.backup.ref.GetId()}}
			if _, err := l.client.DeleteBackups(l.as(l.owner), deletion); !problem.Is(err, problem.Conflict) {
				t.Errorf("deleting a backup during the restore: %v", err)
			}
			q.Force = true
			if _, err := l.client.CancelRestore(l.as(l.tenants[1]), q); !problem.Is(err, problem.Denied) {
				t.Fatalf("another tenant's cancellation: %v", err)
			}
			l.must(l.client.CancelRestore(l.as(l.owner), q))
			if err := <-result; !problem.Is(err, problem.Conflict) {
				t.Errorf("the cancelled restore returned %v", err)
			}
			l.wantRescued()
		})
	})
	t.Run("delete and recover", func(t *testing.T) {
		withRestoreLab(t, func(t *testing.T, l *restoreLab) {
			result := l.beginStalled()
			l.must(berthv1.NewResourceServiceClient(l.conn()).DeleteResource(l.as(l.owner), &berthv1.DeleteResourceRequest{Kind: "vm", Namespace: l.owner.namespace, Name: "a"}))
			l.await("the deletion", func() bool {
				got, _ := l.observe()
				return got != nil && len(got) == 0 && l.view().Job(l.owner.namespace, "a") == nil
			})
			if err := <-result; err == nil {
				t.Error("the restore of the deleted VM has succeeded")
			}
			l.must(lastFrame(l.service().RestoreVM(l.as(l.owner), &berthv1.RestoreVMRequest{Namespace: l.owner.namespace, Name: "a"})))
			l.await("the placement", func() bool { return l.info("a").GetAllocId() != "" })
			l.wantRescued()
		})
	})
}

func TestDeleteBackups(t *testing.T) {
	withRestoreLab(t, func(t *testing.T, l *restoreLab) {
		list := func() []*berthv1.StoredBackup {
			r, err := l.client.ListStoredBackups(l.as(l.owner), &berthv1.ListStoredBackupsRequest{Namespace: l.owner.namespace})
			l.must(nil, err)
			return slices.DeleteFunc(r.GetBackups(), func(b *berthv1.StoredBackup) bool { return b.GetKind() != "vm" })
		}
		remove := func(by *tenant, namespace, source, id string) error {
			return errOf(l.client.DeleteBackups(l.as(by), &berthv1.DeleteBackupsRequest{Namespace: namespace, SourceId: source, Ids: []string{id}}))
		}
		old, other := list()[0], l.tenants[1]
		l.deleteVM("a")
		for len(l.vms) == 0 {
			l.createVM("", vmState{})
		}
		l.backupOf("a")
		all := list()
		namesake := all[slices.IndexFunc(all, func(b *berthv1.StoredBackup) bool { return b.GetSourceId() != old.GetSourceId() })]
		for want, err := range map[problem.Kind]error{
			problem.Denied:   remove(other, l.owner.namespace, old.GetSourceId(), old.GetId()),
			problem.NotFound: remove(l.owner, l.owner.namespace, namesake.GetSourceId(), old.GetId()),
		} {
			if !problem.Is(err, want) {
				t.Errorf("got %v, want %s", err, want)
			}
		}
		if err := remove(other, other.namespace, old.GetSourceId(), old.GetId()); !problem.Is(err, problem.NotFound) {
			t.Errorf("a deletion in another namespace: %v", err)
		}
		for _, b := range all {
			l.must(nil, remove(l.owner, l.owner.namespace, b.GetSourceId(), b.GetId()))
			if left := list(); slices.ContainsFunc(left, func(x *berthv1.StoredBackup) bool { return x.GetId() == b.GetId() }) || b == all[0] && len(left) != len(all)-1 {
				t.Errorf("deleting %s has left %v", b.GetId(), left)
			}
		}
		if at := l.info("a").GetBackupTime(); at != nil {
			t.Errorf("a VM without backups has one from %v", at.AsTime())
		}
	})
}
