package replay

import (
	"cmp"
	"slices"
	"time"

	"github.com/berthd/berth/internal/workload/runtimes"
	"github.com/berthd/berth/internal/workload/simulator"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/history/recorder"
)

// unknownNode is the hash of no node.
const unknownNode = 0

// scenario is the input of a simulation.
type scenario struct {
	period
	batches []*batch
	changes []simulator.Change
}

// batch holds the equal units of a run that arrive together. It is one job of the simulator.
type batch struct {
	batchKey
	units []*unit
	// instances has an element for each unit.
	instances []simulator.Lifetime
	// after lists the batches that must finish first, as indexes in scenario.batches.
	after []int
}

type batchKey struct {
	run    *run
	spec   *berthv1.Job
	group  string
	submit int64
	// node, if known, is the only node for the units.
	node uint64
	// size is set for units that the spec does not describe, such as standby instances.
	size amount
}

// maxParallel returns how many of a batch's units may run or wait at a time.
func (b *batch) maxParallel() int {
	return min(cmp.Or(int(b.spec.GroupNamed(b.group).GetMaxParallel()), len(b.units)), len(b.units))
}

// scenario returns the period as it was.
func (w *workload) scenario() *scenario {
	s, byKey := &scenario{period: w.period, changes: w.changes}, map[batchKey]*batch{}
	for _, u := range w.units {
		if u.dropped || u.end <= max(w.since, u.submit) || u.submit >= w.until {
			continue
		}
		key := w.keyOf(u)
		if byKey[key] == nil {
			byKey[key] = &batch{batchKey: key}
			s.batches = append(s.batches, byKey[key])
		}
		byKey[key].units = append(byKey[key].units, u)
	}
	slices.SortStableFunc(s.batches, func(a, b *batch) int { return cmp.Compare(a.submit, b.submit) })
	s.link()
	w.warnOf(w.addInstances(s.batches), "Batch instances that did not finish in the period, and whose run times are estimated from similar jobs: %d.")
	w.warnOf(w.bestEffort, "Best-effort instances, which are left out: %d.")
	return s
}

func (w *workload) keyOf(u *unit) batchKey {
	key := batchKey{run: u.run, spec: u.spec, group: u.group, submit: u.submit, node: u.node}
	if !endless(u.spec) && u.run.spec.GroupNamed(u.group) != nil {
		key.spec = u.run.spec // an update must not split an array, whose max_parallel covers all of it
	}
	if len(u.allocs) == 0 {
		return key
	}
	first, g := u.allocs[0], key.spec.GroupNamed(u.group)
	if g == nil || !perNode(key.spec) && int(u.index) >= scheduler.GroupCount(g) {
		key.size = first.amount
	}
	// The data of a newer job would have been created wherever the job started.
	if first.local && u.run.submitted < w.since && !key.spec.IsGang(g) {
		key.node = first.node
	}
	return key
}

// link sets the batches that each one waits for. A dependency on anything but the end of all instances shows in a
// start before that end. Such a batch arrives when it really started.
func (s *scenario) link() {
	byRun := map[*run][]int{}
	for i, b := range s.batches {
		byRun[b.run] = append(byRun[b.run], i)
	}
	for _, b := range s.batches {
		for _, other := range b.run.after {
			b.after = append(b.after, byRun[other]...)
		}
		for _, d := range b.spec.GroupNamed(b.group).GetGroupDependencies() {
			for _, i := range byRun[b.run] {
				if s.batches[i].group == d.GetName() && d.GetName() != b.group {
					b.after = append(b.after, i)
				}
			}
		}
		started := b.firstStart()
		if slices.ContainsFunc(b.after, func(i int) bool { return s.batches[i].lastEnd() > started }) {
			b.after, b.submit = nil, started
		}
	}
}

func (b *batch) firstStart() int64 {
	first := int64(never)
	for _, u := range b.units {
		if len(u.attempts) > 0 {
			first = min(first, u.attempts[0].start)
		}
	}
	return first
}

func (b *batch) lastEnd() (last int64) {
	for _, u := range b.units {
		last = max(last, u.end)
	}
	return last
}

// addInstances sets how long each unit runs, and where it did at first. It returns how many run times are estimates.
func (w *workload) addInstances(batches []*batch) (estimated int) {
	kindOf := func(u *unit) runtimes.Kind { return runtimes.KindOf(u.spec, u.run.project.id, u.run.user) }
	var samples []runtimes.Sample
	for _, u := range w.units {
		if u.finished && !endless(u.spec) {
			samples = append(samples, runtimes.Sample{Kind: kindOf(u), RunTime: w.ranFor(u)})
		}
	}
	estimator, nodes := runtimes.New(samples), map[uint64]string{}
	for _, n := range w.changes[0].Put.GetNodes() {
		nodes[recorder.HashNode(n.GetId())] = n.GetId()
	}
	for _, b := range batches {
		for _, u := range b.units {
			in := simulator.Lifetime{Until: timeOf(u.end)}
			switch ran := w.ranFor(u); {
			case endless(b.spec):
			case u.finished:
				in = simulator.Lifetime{RunTime: max(ran, time.Nanosecond)}
			default:
				if in.RunTime = estimator.Estimate(kindOf(u), ran); in.RunTime > 0 {
					in.RunTime = max(in.RunTime, ran)
				}
				estimated++
			}
			in.Sites, in.Started = b.sitesAt(u, w.since, nodes)
			b.instances = append(b.instances, in)
		}
	}
	return estimated
}

// sitesAt returns where a unit ran at a time, and since when. nodes maps hashes to IDs.
func (b *batch) sitesAt(u *unit, t int64, nodes map[uint64]string) (sites []simulator.Site, started time.Time) {
	group := b.spec.GroupNamed(b.group)
	for _, a := range u.allocs {
		if a.start >= t || a.end <= t {
			continue
		}
		if !b.spec.IsGang(group) || b.size != (amount{}) {
			sites = []simulator.Site{{NodeID: nodes[a.node]}}
		} else if ask := slices.IndexFunc(b.spec.GangOf(group), func(g *berthv1.Group) bool { return g.GetName() == a.group }); ask >= 0 {
			sites = append(sites, simulator.Site{Ask: ask, NodeID: nodes[a.node]})
		}
		started = timeOf(a.start)
	}
	return sites, started
}

// ranFor returns the length of a unit's last attempt. With checkpoints, it is the sum of those that reach into the period.
func (w *workload) ranFor(u *unit) (d time.Duration) {
	for _, a := range u.attempts {
		length := time.Duration(min(a.end, w.until) - a.start)
		if u.spec.GroupNamed(u.group).GetCheckpoint() == nil || a.start < w.since {
			d = length
		} else {
			d += length
		}
	}
	return d
}
