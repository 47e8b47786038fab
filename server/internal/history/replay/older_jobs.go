package replay

import (
	"slices"
	"sort"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/history/journal"
	"github.com/berthd/berth/server/internal/history/recorder"
)

// olderRun infers the allocations of a run from the totals that it held. They start in the order of their indexes, and
// exit in the order in which they started.
type olderRun struct {
	submission *berthv1.SchedulingTrace_Submission
	announced  bool
	// last is the revision in which it finished.
	last uint64
	// interruptions has a revision for each allocation that was preempted or lost, and has not been released.
	interruptions []uint64

	// placements has the revisions in which allocations were placed.
	placements []uint64

	// held omits returned, which is what lost allocations hold from the return of their node until they have been stopped.
	held, returned amount
	groups         []*olderGroup
	live           []olderAlloc
}

type olderGroup struct {
	name string
	// memoryMiB is the request of an instance.
	memoryMiB         uint64
	count, live, next uint32
	// free lists the indexes that start again, and exited is the last one that did not.
	free   []uint32
	exited uint32
}

type olderAlloc struct {
	group *olderGroup
	index uint32
	hash  uint64
}

// addRun adds a run. A batch job arrives at its submit time. That of a service is the time of its last update, so
// a service is held, which keeps it out of the queue, and appears with its first allocation.
func (o *older) addRun(s *berthv1.SchedulingTrace_Submission, last uint64) {
	o.runs++
	spec := proto.CloneOf(s.GetJob())
	if spec.Stopped = false; endless(spec) || perNode(spec) {
		spec.Type, spec.Held = berthv1.Job_service, true
	}
	r, key := &olderRun{submission: &berthv1.SchedulingTrace_Submission{Job: spec, User: s.GetUser()}, last: last}, jobKey{spec.GetNamespace(), spec.GetName()}
	if o.jobs[key] = append(o.jobs[key], r); !endless(spec) {
		o.announce(r, spec.GetSubmitTime().AsTime().UnixNano())
	}
}

func (o *older) announce(r *olderRun, t int64) {
	if !r.announced {
		r.announced = true
		o.add(t, &berthv1.SchedulingTrace{Jobs: []*berthv1.SchedulingTrace_Submission{r.submission}})
	}
}

// runAt returns the run of a job at a revision, or nil.
func (o *older) runAt(key jobKey, revision uint64) *olderRun {
	runs := o.jobs[key]
	i := sort.Search(len(runs), func(i int) bool { return revision <= runs[i].last })
	if i == len(runs) {
		return nil
	}
	return runs[i]
}

func (o *older) addHoldings(record journal.Record) {
	for _, h := range decode[berthv1.Holdings](record).GetHoldings() {
		key, total := jobKey{h.GetNamespace(), h.GetName()}, amount{h.GetCpuMilli(), h.GetMemoryMib(), h.GetGpuMilli()}
		if h.GetKind() != recorder.KindJob {
			continue
		}
		r := o.runAt(key, record.Revision)
		if r != nil && record.Stream == journal.Changes && !endless(r.submission.GetJob()) { // a VM also grows when it starts
			total = r.withoutReturned(total, record.Revision)
		}
		switch {
		case r == nil && total.memoryMiB > 0:
			o.unknown[key] = true
		case r == nil:
		case total.memoryMiB > r.held.memoryMiB:
			o.announce(r, record.Time)
			o.add(record.Time, o.grow(r, total))
		case total.memoryMiB < r.held.memoryMiB:
			o.add(record.Time, r.shrink(total, record.Revision))
		}
	}
}

// withoutReturned returns a total without the lost allocations in it. They show as an increase without a placement, and exit first.
func (r *olderRun) withoutReturned(total amount, revision uint64) amount {
	if _, placed := slices.BinarySearch(r.placements, revision); !placed {
		r.returned = total.minus(r.held)
	}
	return total.minus(r.returned)
}

// grow returns the grants that raise a run's total. They divide the increase by their requests for memory.
func (o *older) grow(r *olderRun, total amount) *berthv1.SchedulingTrace {
	spec := r.submission.GetJob()
	if r.groups == nil {
		r.groups = olderGroups(spec)
	}
	first, added, increase := len(r.live), uint64(0), total.minus(r.held)
	for !o.tooLarge() {
		g, index := r.nextInstance()
		if g == nil || added+g.memoryMiB/2 >= increase.memoryMiB {
			break
		}
		if g.live++; len(g.free) > 0 {
			g.free = g.free[1:]
		} else if index == g.next {
			g.next++
		}
		o.lastHash++
		r.live, added = append(r.live, olderAlloc{g, index, o.lastHash}), added+g.memoryMiB
	}
	record := &berthv1.SchedulingTrace{}
	for _, a := range r.live[first:] {
		part := func(n uint64) uint64 { return n * a.group.memoryMiB / added }
		record.Grants = append(record.Grants, &berthv1.SchedulingTrace_Grants{
			Namespace: spec.GetNamespace(), Job: spec.GetName(), Group: a.group.name, Allocs: []uint64{a.hash}, Nodes: []uint64{unknownNode}, Indexes: []uint32{a.index},
			CpuMilli: part(increase.cpuMilli), MemoryMib: part(increase.memoryMiB), GpuMilli: part(increase.gpuMilli),
		})
	}
	r.held = total
	return record
}

func olderGroups(spec *berthv1.Job) (groups []*olderGroup) {
	for _, g := range spec.GetGroups() {
		if compiled, err := scheduler.Compile(spec, g); err == nil {
			use := compiled.LeastUse()
			groups = append(groups, &olderGroup{name: g.GetName(), memoryMiB: max(1, use.MemoryMiB+use.BestEffortMiB), count: uint32(scheduler.GroupCount(g))})
		}
	}
	return groups
}

// nextInstance returns an instance that has yet to finish, or else a retry, or else one beyond the first group's count.
func (r *olderRun) nextInstance() (*olderGroup, uint32) {
	for _, g := range r.groups {
		if len(g.free) > 0 {
			return g, g.free[0]
		} else if g.next < g.count {
			return g, g.next
		}
	}
	if i := slices.IndexFunc(r.groups, func(g *olderGroup) bool { return g.live < g.count }); i >= 0 {
		return r.groups[i], r.groups[i].exited
	}
	if len(r.groups) == 0 {
		return nil, 0
	}
	return r.groups[0], r.groups[0].next
}

// shrink returns the releases that lower a run's total in a revision.
func (r *olderRun) shrink(total amount, revision uint64) *berthv1.SchedulingTrace {
	record, removed := &berthv1.SchedulingTrace{}, uint64(0)
	for len(r.live) > 0 && (total.memoryMiB == 0 || removed+r.live[0].group.memoryMiB/2 < r.held.memoryMiB-total.memoryMiB) {
		a, cause := r.live[0], berthv1.SchedulingTrace_Releases_exited
		if len(r.interruptions) > 0 && r.interruptions[0] <= revision {
			r.interruptions, cause = r.interruptions[1:], berthv1.SchedulingTrace_Releases_preempted
		}
		if a.group.live--; cause == berthv1.SchedulingTrace_Releases_preempted || endless(r.submission.GetJob()) {
			a.group.free = append(a.group.free, a.index)
		}
		a.group.exited, r.live, removed = a.index, r.live[1:], removed+a.group.memoryMiB
		record.Releases = append(record.Releases, &berthv1.SchedulingTrace_Releases{Cause: cause, Allocs: []uint64{a.hash}})
	}
	r.held = total
	return record
}
