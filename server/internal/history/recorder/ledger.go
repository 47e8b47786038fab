package recorder

import (
	"cmp"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/vm/vmkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/fleet/usage"
	"github.com/berthd/berth/server/internal/history/journal"
	"github.com/berthd/berth/server/internal/storage/footprint"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

const (
	// A baseline follows after baselineInterval, or after baselineChanges changes and four for each object. Reports
	// start at a baseline, and old usage is deleted up to one.
	baselineInterval = 7 * 24 * time.Hour
	baselineChanges  = 10_000
	// holdingsPerRecord bounds the size of a record.
	holdingsPerRecord = 500
)

// amount is what an object holds.
type amount struct{ cpuMilli, memoryMiB, gpuMilli, gpuAllocs, storageMiB, addresses int64 }

func (a *amount) add(b amount, sign int64) {
	a.cpuMilli += sign * b.cpuMilli
	a.memoryMiB += sign * b.memoryMiB
	a.gpuMilli += sign * b.gpuMilli
	a.gpuAllocs += sign * b.gpuAllocs
	a.storageMiB += sign * b.storageMiB
	a.addresses += sign * b.addresses
}

// object names a job, a volume or a resource.
type object struct{ namespace, kind, name string }

// account is an object that holds resources.
type account struct {
	object
	amount
	// vm is the VM whose creator is charged for a volume.
	vm string
	// created is a volume's create_revision.
	created uint64
	dirty   bool

	recorded     amount
	recordedUser string
}

// ledger tracks what each object holds.
type ledger struct {
	accounts map[object]*account
	dirty    []*account
	// stopping has the submitters of the batch jobs that are stopped and have not finished. A stop overwrites
	// Job.modified_by, so after a snapshot such a job counts for its creator.
	stopping map[object]*berthv1.Author

	// Consecutive allocations usually have the same job and grant.
	lastAccount *account
	lastGrant   *berthv1.Assignment
	lastAmount  amount

	baselineTime time.Time
	changes      int // since the baseline
}

// rebuild replaces the accounts with those of a state.
func (l *ledger) rebuild(view *state.View) {
	*l = ledger{accounts: map[object]*account{}, stopping: map[object]*berthv1.Author{}}
	for row := range view.AllocRowsAsStored() {
		l.changeAlloc(&state.AllocRow{}, row)
	}
	for v := range view.Volumes("") {
		l.changeItem(nil, v)
	}
	for _, kind := range resource.Kinds() {
		if kind.About().Addressing != nil {
			for r := range view.Resources(kind.About().Name, "") {
				l.changeItem(nil, r)
			}
		}
	}
	for _, a := range l.dirty {
		a.dirty, a.recorded, a.recordedUser = false, a.amount, l.holding(view, a).GetUserId()
	}
	l.dirty = nil
}

// open returns an object's account, and marks it as changed.
func (l *ledger) open(o object) *account {
	a := l.lastAccount
	if a == nil || a.object != o {
		if a = l.accounts[o]; a == nil {
			a = &account{object: o}
			l.accounts[o] = a
		}
		l.lastAccount = a
	}
	if !a.dirty {
		a.dirty, l.dirty = true, append(l.dirty, a)
	}
	return a
}

// changeAlloc charges an allocation's grant from its placement until it ends or is lost.
func (l *ledger) changeAlloc(before, after *state.AllocRow) {
	held, holds := before.Exists() && !before.Terminal(), after.Exists() && !after.Terminal()
	if held && holds && before.Assignment() == after.Assignment() {
		return
	}
	if held {
		l.open(object{before.Namespace(), KindJob, before.Job()}).add(l.amountOf(before.Assignment()), -1)
	}
	if holds {
		l.open(object{after.Namespace(), KindJob, after.Job()}).add(l.amountOf(after.Assignment()), 1)
	}
}

func (l *ledger) amountOf(grant *berthv1.Assignment) amount {
	if grant != l.lastGrant {
		t, spare := usage.TotalsOf(grant), grant.GetBestEffort()
		l.lastGrant, l.lastAmount = grant, amount{
			cpuMilli: int64(t.GetCpuMilli()) + int64(spare.GetCpuMilli()), memoryMiB: int64(t.GetMemoryMib() + spare.GetMemoryMib() + grant.OvercommittedMiB()),
			gpuMilli: int64(t.GetGpuMilli()), gpuAllocs: int64(min(t.GetGpuMilli(), 1)), storageMiB: int64(grant.GetDiskMib()),
		}
	}
	return l.lastAmount
}

// changeItem follows a change of anything but an allocation. Either item may be nil.
func (l *ledger) changeItem(before, after proto.Message) {
	if job, ok := after.(*berthv1.Job); ok {
		previous, _ := before.(*berthv1.Job)
		l.followStop(previous, job)
	}
	for i, item := range []proto.Message{before, after} {
		sign := int64(2*i - 1)
		switch m := item.(type) {
		case *berthv1.Job:
			if o := (object{m.GetNamespace(), KindJob, m.GetName()}); l.accounts[o] != nil {
				l.open(o) // another user may be charged now
			}
		case *berthv1.Volume:
			if size := footprint.Charge(m); size > 0 && volumerules.InstanceOf(m) == nil { // an instance is charged by its grant
				a := l.open(object{m.GetNamespace(), KindVolume, m.GetName()})
				a.created = m.GetCreateRevision()
				if a.add(amount{storageMiB: int64(size)}, sign); !volumerules.Deleted(m) {
					a.vm = m.GetState().GetVm()
				}
			}
		case *berthv1.Resource:
			if kind := resource.Lookup(m.GetKind()); kind != nil {
				if n := kind.About().Addressing.PublicIPv4(m); n > 0 {
					l.open(object{m.GetNamespace(), m.GetKind(), m.GetName()}).add(amount{addresses: int64(n)}, sign)
				}
			}
		}
	}
}

// followStop remembers the submitter of a batch job that is stopped while it runs.
func (l *ledger) followStop(before, after *berthv1.Job) {
	switch o := (object{after.GetNamespace(), KindJob, after.GetName()}); {
	case !after.GetStopped():
		delete(l.stopping, o)
	case runsToCompletion(before) && !before.GetStopped() && before.GetStatus() != berthv1.Job_dead:
		l.stopping[o] = before.ChargedUser()
	}
}

// record adds the accounts that an entry has changed, and a baseline if one is due.
func (l *ledger) record(b *batch, baseline bool) {
	var changed []*berthv1.Holdings_Holding
	for _, a := range l.dirty {
		if h := l.holding(b.tx, a); a.amount != a.recorded || a.amount != (amount{}) && h.GetUserId() != a.recordedUser {
			changed, a.recorded, a.recordedUser = append(changed, h), a.amount, h.GetUserId()
		}
		if a.dirty = false; a.amount == (amount{}) {
			delete(l.accounts, a.object)
		}
	}
	clear(l.dirty)
	l.dirty, l.lastAccount = l.dirty[:0], nil
	for rest := changed; len(rest) > 0; {
		rest = b.addHoldings(journal.Changes, rest)
	}
	l.changes += len(changed)
	if !baseline && l.changes < baselineChanges+4*len(l.accounts) && b.time().Sub(l.baselineTime).Abs() < baselineInterval {
		return
	}
	l.changes, l.baselineTime = 0, b.time()
	all := make([]*berthv1.Holdings_Holding, 0, len(l.accounts))
	for _, a := range l.accounts {
		all = append(all, l.holding(b.tx, a))
	}
	for all = b.addHoldings(journal.Baselines, all); len(all) > 0; { // an empty baseline is a record too
		all = b.addHoldings(journal.Baselines, all)
	}
}

// addHoldings adds one record, and returns the holdings that did not fit.
func (b *batch) addHoldings(s journal.Stream, all []*berthv1.Holdings_Holding) []*berthv1.Holdings_Holding {
	n := min(len(all), holdingsPerRecord)
	b.add(s, &berthv1.Holdings{Holdings: all[:n]})
	return all[n:]
}

// tables is a view or an update.
type tables interface {
	Job(namespace, name string) *berthv1.Job
	Resource(*berthv1.ResourceRef) *berthv1.Resource
	NamespaceID(name string) string
}

func (l *ledger) holding(s tables, a *account) *berthv1.Holdings_Holding {
	h := &berthv1.Holdings_Holding{Namespace: a.namespace, Kind: a.kind, Name: a.name}
	if a.amount == (amount{}) {
		return h
	}
	var user *berthv1.Author
	switch a.kind {
	case KindJob:
		job := s.Job(a.namespace, a.name)
		user, h.Created = l.submitter(s, job), job.GetCreateRevision()
	case KindVolume:
		user, h.Created = s.Resource(vmkind.VM.Ref(a.namespace, a.vm)).GetCreatedBy(), a.created
	default:
		user = s.Resource(&berthv1.ResourceRef{Kind: a.kind, Namespace: a.namespace, Name: a.name}).GetCreatedBy()
	}
	h.NamespaceId, h.UserId, h.UserName = s.NamespaceID(a.namespace), user.GetId(), user.GetName()
	h.CpuMilli, h.MemoryMib, h.GpuMilli, h.GpuAllocs = uint64(a.cpuMilli), uint64(a.memoryMiB), uint64(a.gpuMilli), uint64(a.gpuAllocs)
	h.StorageMib, h.Addresses = uint64(a.storageMiB), uint64(a.addresses)
	return h
}

// submitter is like Job.ChargedUser, and also covers scheduled runs and batch jobs that are stopping.
func (l *ledger) submitter(s tables, job *berthv1.Job) *berthv1.Author {
	user := job.ChargedUser()
	if job.GetStopped() {
		user = cmp.Or(l.stopping[object{job.GetNamespace(), KindJob, job.GetName()}], user)
	}
	if user == nil && job.GetParent() != "" {
		return s.Job(job.GetNamespace(), job.GetParent()).GetCreatedBy()
	}
	return user
}

func runsToCompletion(job *berthv1.Job) bool {
	return job.GetType() == berthv1.Job_batch || job.GetType() == berthv1.Job_sysbatch
}
