package replay

import (
	"cmp"
	"slices"
	"time"

	"github.com/berthd/berth/internal/workload/runtimes"
	"github.com/berthd/berth/internal/workload/simulator"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

// unknownNode is the hash of no node.
const unknownNode = 0

// scenario is the input of a simulation.
type scenario struct {
	period
	batches []*batch
	changes []simulator.Change
	outages outages
	// otherNodes is set if nodes have been added or removed.
	otherNodes bool
}

// batch holds the equal units of a run that arrive together. It is one job of the simulator.
type batch struct {
	batchKey
	units []*unit
	// lastEnd is when the last unit really ended.
	lastEnd int64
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
func (w *workload) scenario() (*scenario, error) {
	s, byKey := &scenario{period: w.period, changes: w.changes, outages: w.outages}, map[batchKey]*batch{}
	for _, u := range w.units {
		if u.dropped || u.end <= max(w.since, u.submit) || u.submit >= w.until {
			continue
		}
		key := w.keyOf(u)
		if byKey[key] == nil {
			byKey[key] = &batch{batchKey: key}
			s.batches = append(s.batches, byKey[key])
		}
		b := byKey[key]
		b.units, b.lastEnd = append(b.units, u), max(b.lastEnd, u.end)
	}
	slices.SortStableFunc(s.batches, func(a, b *batch) int { return cmp.Compare(a.submit, b.submit) })
	if len(s.batches) > maxJobs || !s.link() {
		return nil, errTooLarge()
	}
	w.warnOf(w.addInstances(s), "Batch instances that did not finish in the period, and whose run times are estimated from similar jobs: %d.")
	w.warnOf(w.bestEffort, "Best-effort instances, which are left out: %d.")
	return s, nil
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
// start before that end. Such a batch arrives when it really started. It reports false if there are too many links.
func (s *scenario) link() bool {
	type part struct {
		run   *run
		group string // empty for all
	}
	parts, links := map[part][]int{}, 0
	for i, b := range s.batches {
		for _, p := range []part{{b.run, ""}, {b.run, b.group}} {
			parts[p] = append(parts[p], i)
		}
	}
	for _, b := range s.batches {
		for _, other := range b.run.after {
			b.after = append(b.after, parts[part{other, ""}]...)
		}
		for _, d := range b.spec.GroupNamed(b.group).GetGroupDependencies() {
			if d.GetName() != b.group {
				b.after = append(b.after, parts[part{b.run, d.GetName()}]...)
			}
		}
		if links += len(b.after); links > maxInstances {
			return false
		}
		started := b.firstStart()
		if slices.ContainsFunc(b.after, func(i int) bool { return s.batches[i].lastEnd > started }) {
			b.after, b.submit = nil, started
		}
	}
	return true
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

// addInstances sets how long each unit runs, and where it did at first. It returns how many run times are estimates.
func (w *workload) addInstances(s *scenario) (estimated int) {
	kindOf := func(u *unit) runtimes.Kind { return runtimes.KindOf(u.spec, u.run.project.id, u.run.user) }
	var samples []runtimes.Sample
	for _, u := range w.units {
		if u.finished && !endless(u.spec) {
			samples = append(samples, runtimes.Sample{Kind: kindOf(u), RunTime: w.ranFor(u)})
		}
	}
	estimator, nodes := runtimes.New(samples), s.nodeIDs()
	for _, b := range s.batches {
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
			in.Recorded = b.startsOf(u, w.since, nodes)
			b.instances = append(b.instances, in)
		}
	}
	return estimated
}

// startsOf returns the attempts of a unit that end after a time. nodes maps hashes to IDs.
func (b *batch) startsOf(u *unit, t int64, nodes map[uint64]string) (starts []simulator.Recorded) {
	group := b.spec.GroupNamed(b.group)
	for _, a := range u.allocs {
		if a.end <= t {
			continue
		}
		site, gang := simulator.Site{NodeID: nodes[a.node]}, b.spec.IsGang(group) && b.size == (amount{})
		if gang {
			site.Ask = slices.IndexFunc(b.spec.GangOf(group), func(g *berthv1.Group) bool { return g.GetName() == a.group })
		}
		switch last := len(starts) - 1; {
		case site.Ask < 0:
		case gang && last >= 0 && (a.start < t || timeOf(a.start).Equal(starts[last].Time)):
			starts[last].Sites = append(starts[last].Sites, site)
		default:
			starts = append(starts, simulator.Recorded{Time: timeOf(a.start), Sites: []simulator.Site{site}})
		}
	}
	return slices.DeleteFunc(starts, func(r simulator.Recorded) bool { // a start in the period is of use only with all of its nodes
		return !r.Time.Before(timeOf(t)) && (r.Sites[0].NodeID == "" || len(r.Sites) != b.allocsPerUnit())
	})
}

func (b *batch) allocsPerUnit() (n int) {
	group := b.spec.GroupNamed(b.group)
	if !b.spec.IsGang(group) || b.size != (amount{}) {
		return 1
	}
	each(b.spec.GangOf(group), func(g *berthv1.Group) { n += scheduler.GroupCount(g) })
	return n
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
