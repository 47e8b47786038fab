package backup

import (
	"iter"
	"strings"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/backuprules"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// stoppedInterval spaces the backups of a stopped VM, which read its volumes completely. It is less than a
// day, so that a daily schedule is unaffected.
const stoppedInterval = 12 * time.Hour

// The values of subject.kind.
const (
	kindVolume = "volume"
	kindVM     = "vm"
)

// subject is a volume or a VM, with the state of its backups.
type subject struct {
	backuprules.Effective
	// kind, namespace and name are those of its health problems.
	kind, namespace, name string
	// id is the volume's ID, or the name of the VM's backups.
	id string
	// newest is zero if there is no backup, and due is zero without a schedule.
	newest, due time.Time
	// unknown is set while a new leader has yet to list a VM's backups, so that due may be too early.
	unknown bool
	// fault is why the last backup has failed.
	fault string

	volume *berthv1.Volume
	job    *berthv1.Job
	// alloc is nil if the VM has none.
	alloc *berthv1.Alloc
	task  string
}

// status returns the command that shows more about the subject.
func (s subject) status() string {
	if s.kind == kindVM && !s.job.OwnedByVM() {
		return "berth backup list -n " + s.namespace
	}
	return feature.Command(s.kind+" status", s.namespace, s.name)
}

// inventory derives subjects from one view. It does no I/O and waits for no backup, so a late one always shows.
type inventory struct {
	view   *state.View
	rules  *backuprules.Resolver
	latest *latestBackups
}

func (a *Service) inventory(view *state.View) inventory {
	return inventory{view, backuprules.In(view), &a.latest}
}

// all iterates over the volumes, and then the VMs.
func (x inventory) all() iter.Seq[subject] {
	return func(yield func(subject) bool) {
		for v := range volumerules.Live(x.view, "") {
			if !yield(x.volume(v)) {
				return
			}
		}
		for s := range x.allVMs() {
			if !yield(s) {
				return
			}
		}
	}
}

func (x inventory) allVMs() iter.Seq[subject] {
	return func(yield func(subject) bool) {
		for job := range x.view.Jobs("", "") {
			for _, s := range x.vms(job) {
				if !yield(s) {
					return
				}
			}
		}
	}
}

func (x inventory) volume(v *berthv1.Volume) subject {
	s := subject{
		Effective: x.rules.Volume(v), kind: kindVolume, namespace: v.GetNamespace(), name: v.GetName(), id: v.GetState().GetId(),
		fault: v.GetState().GetBackupError(), volume: v,
	}
	// The last backup of a VM's disks as a volume may be from an earlier stop of its job.
	s.due = x.latest.dueSince(s.id, x.rules.VolumeDue(v, s.Effective), v.GetState().GetLastBackup() != nil && !x.rules.OnlyVMDisks(v))
	return s
}

// vms returns the VMs of a job, which may be nil.
func (x inventory) vms(job *berthv1.Job) (all []subject) {
	for _, g := range job.GetGroups() {
		tasks := backuprules.VMTasks(g)
		if len(tasks) == 0 || job.GetStopped() {
			continue
		}
		policy, placed := x.rules.Group(job, g), map[uint32]bool{}
		for alloc := range x.view.AllocsByJob(job.GetNamespace(), job.GetName()) {
			if alloc.GetGroup() != g.GetName() || !alloc.Wanted() || alloc.GetIncoming() || alloc.Terminal() {
				continue
			}
			placed[alloc.GetIndex()] = true
			for _, t := range tasks {
				all = append(all, x.vm(job, policy, volumerules.VMOf(x.view, alloc, g, t.GetName())))
			}
		}
		// An instance that has lost its allocation still has its volumes.
		for index := range g.GetCount() {
			if placed[index] || job.GetType() != berthv1.Job_service {
				continue
			}
			slot := &berthv1.Alloc{Namespace: job.GetNamespace(), Job: job.GetName(), Group: g.GetName(), Index: index}
			for _, t := range tasks {
				if vm := volumerules.VMOf(x.view, slot, g, t.GetName()); len(vm.Volumes) > 0 {
					all = append(all, x.vm(job, policy, vm))
				}
			}
		}
	}
	return all
}

func (x inventory) vm(job *berthv1.Job, policy backuprules.Effective, vm *volumerules.VM) subject {
	s := subject{Effective: policy, kind: kindVM, namespace: job.GetNamespace(), name: job.GetName(), job: job, task: vm.Task.GetName()}
	if s.id = backupVMName(vm.Alloc, s.task); !job.OwnedByVM() {
		s.name = strings.TrimPrefix(s.id, s.namespace+"/")
	}
	if vm.Alloc.GetId() != "" {
		s.alloc = vm.Alloc
	}
	if !policy.Scheduled() {
		s.due = x.latest.dueSince(s.id, time.Time{}, false) // a later policy starts over
		return s
	}
	// Allocations are replaced, which must not postpone the first backup.
	created := vm.Alloc.GetCreateTime()
	if len(vm.Volumes) > 0 && (job.OwnedByVM() || s.alloc == nil) {
		created = vm.Volumes[0].GetCreateTime()
	}
	s.unknown = x.latest.awaits(s.namespace, policy.Policy.GetTarget())
	latest := x.latest.get(s.id, ownSince(x.view.JobVersion(s.namespace, job.GetName(), 1)))
	s.newest, s.fault = latest.newest, latest.fault
	from := s.newest
	if latest.stoppedAs == powerOf(s.alloc) && s.alloc.Stopped() && !from.IsZero() {
		from = from.Add(stoppedInterval)
	}
	s.due = x.rules.Due(policy, created.AsTime(), from)
	if x.latest.listed(s.namespace, policy.Policy.GetTarget()) { // otherwise the VM may have backups
		s.due = x.latest.dueSince(s.id, s.due, !s.newest.IsZero())
	}
	return s
}
