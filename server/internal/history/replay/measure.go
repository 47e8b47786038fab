package replay

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// minWait is the wait from which a unit counts although it did not join the queue in reality.
const minWait = time.Second

// rowOrder lists the projects of every outcome.
type rowOrder struct {
	projects []project
	view     *state.View
}

func (o rowOrder) deleted(p project) bool {
	ns := o.view.Namespace(p.name)
	return ns == nil || ns.GetId() != p.id
}

func newRowOrder(projects map[project]bool, view *state.View) rowOrder {
	return rowOrder{slices.SortedFunc(maps.Keys(projects), func(a, b project) int { return cmp.Or(cmp.Compare(a.name, b.name), cmp.Compare(a.id, b.id)) }), view}
}

// tally sums up a row.
type tally struct {
	row   *berthv1.ReplayRow
	waits []time.Duration
	// charged is all that was held, and used the part on nodes that were up.
	charged, used resourceHours
}

// resourceHours is an amount that was held for some time.
type resourceHours struct{ cpus, memoryGiB, gpus float64 }

func (r *resourceHours) add(a amount, ns int64) {
	hours := time.Duration(ns).Hours()
	r.cpus += hours * float64(a.cpuMilli) / 1000
	r.memoryGiB += hours * float64(a.memoryMiB) / 1024
	r.gpus += hours * float64(a.gpuMilli) / 1000
}

// measure returns the outcome of a timeline.
func (s *scenario) measure(t *timeline, order rowOrder) *berthv1.ReplayOutcome {
	total, byProject := &tally{row: &berthv1.ReplayRow{}}, map[project]*tally{}
	out := &berthv1.ReplayOutcome{Total: total.row}
	for _, p := range order.projects {
		byProject[p] = &tally{row: &berthv1.ReplayRow{Namespace: p.name, NamespaceId: p.id, NamespaceDeleted: order.deleted(p)}}
		out.Projects = append(out.Projects, byProject[p].row)
	}
	chart, ends := s.newChart(), s.endsOf(t)
	for i, b := range s.batches {
		if perNode(b.spec) {
			continue // it waits for a node, not in the queue
		}
		for k, ready := range b.readyTimes(t.attempts[i], ends) {
			f := s.fateOf(b.units[k], b.instances[k].Until, ready, t.attempts[i][k], chart)
			total.add(f)
			byProject[b.run.project].add(f)
		}
	}
	for _, h := range t.held {
		var up int64
		for _, part := range s.outages.whileUp(h) {
			chart.used.add(part.since, part.until, h.amount)
			up += s.overlap(part.since, part.until)
		}
		for _, sum := range []*tally{total, byProject[h.project]} {
			sum.charged.add(h.amount, s.overlap(h.start, h.end))
			sum.used.add(h.amount, up)
		}
	}
	total.finish(chart.capacity)
	for _, p := range byProject {
		p.finish(chart.capacity)
	}
	out.Samples = chart.samples()
	return out
}

// overlap returns how much of an interval is in the period.
func (p period) overlap(start, end int64) int64 { return max(0, min(end, p.until)-max(start, p.since)) }

// endsOf returns when each batch ended in a timeline.
func (s *scenario) endsOf(t *timeline) []int64 {
	ends := make([]int64, len(s.batches))
	for i, b := range s.batches {
		for k, attempts := range t.attempts[i] {
			ends[i] = max(ends[i], endOf(attempts, b.instances[k].Until))
		}
	}
	return ends
}

// readyTimes returns when each unit of a batch joined the queue: after the batches that it depends on, and once
// max_parallel allowed it. byUnit has their attempts.
func (b *batch) readyTimes(byUnit [][]attempt, ends []int64) []int64 {
	ready := b.submit
	for _, i := range b.after {
		ready = max(ready, ends[i])
	}
	var freed []int64 // when the units that have started made room for others
	for k, attempts := range byUnit {
		if len(attempts) > 0 {
			freed = append(freed, endOf(attempts, b.instances[k].Until))
		}
	}
	slices.Sort(freed)
	times, room := make([]int64, len(b.units)), b.maxParallel()
	for k, attempts := range byUnit {
		if times[k] = ready; room == 0 {
			if times[k] = never; len(freed) > 0 {
				times[k] = max(ready, freed[0])
			}
		}
		switch {
		case len(attempts) == 0 && !b.instances[k].Until.IsZero(): // it was cancelled, and the next one takes its place
		case room > 0:
			room--
		case len(freed) > 0:
			freed = freed[1:]
		}
		if len(attempts) > 0 {
			times[k] = min(times[k], attempts[0].start)
		}
	}
	return times
}

// endOf returns when a unit finished, or was stopped or cancelled.
func endOf(attempts []attempt, until time.Time) int64 {
	switch n := len(attempts); {
	case n > 0 && !attempts[n-1].interrupted:
		return attempts[n-1].end
	case until.IsZero():
		return never
	}
	return until.UnixNano()
}

// fate is what became of a unit in the period.
type fate struct {
	// counts is set if the unit was in the queue.
	counts, started, waiting bool
	interruptions            uint64
	wait                     time.Duration
}

// fateOf also adds the unit's waits to a chart.
func (s *scenario) fateOf(u *unit, until time.Time, ready int64, attempts []attempt, c *chart) (f fate) {
	wait := func(from, to int64) {
		f.wait += time.Duration(s.overlap(from, to))
		c.waiting.add(from, to, 1)
	}
	from, end := ready, endOf(attempts, until)
	for _, a := range attempts {
		wait(from, a.start)
		if from, f.started = never, true; a.interrupted {
			if from = a.end; a.end >= s.since {
				f.interruptions++
			}
		}
	}
	wait(from, end)
	f.waiting = from < s.until && end >= s.until
	joined := u.queued && (len(u.attempts) == 0 || u.attempts[0].start >= s.since) && ready < min(end, s.until)
	f.counts = joined || f.wait >= minWait
	return f
}

func (t *tally) add(f fate) {
	switch t.row.Interruptions += f.interruptions; {
	case !f.counts:
		return
	case f.waiting:
		t.row.Waiting++
	case f.started:
		t.row.Started++
	default:
		t.row.Cancelled++
	}
	t.waits = append(t.waits, f.wait)
}

func (t *tally) finish(capacity *amounts) {
	var mean, p90 time.Duration
	if n := len(t.waits); n > 0 {
		slices.Sort(t.waits)
		sum := 0.0 // a Duration could overflow
		for _, wait := range t.waits {
			sum += float64(wait)
		}
		mean, p90 = time.Duration(sum/float64(n)), t.waits[(9*n+9)/10-1]
	}
	r := t.row
	r.MeanWait, r.P90Wait = durationpb.New(mean), durationpb.New(p90)
	r.CpuHours, r.MemoryGibHours, r.GpuHours = t.charged.cpus, t.charged.memoryGiB, t.charged.gpus
	r.CpuUtilization = fraction(t.used.cpus, capacity.cpu.hours()/1000)
	r.MemoryUtilization = fraction(t.used.memoryGiB, capacity.memory.hours()/1024)
	r.GpuUtilization = fraction(t.used.gpus, capacity.gpu.hours()/1000)
}

func fraction(part, whole float64) *float64 {
	if whole == 0 {
		return nil
	}
	return new(part / whole)
}

// dropIdleProjects removes the projects that neither waited nor held anything in any outcome. An outcome may be nil.
func dropIdleProjects(outcomes ...*berthv1.ReplayOutcome) {
	outcomes = slices.DeleteFunc(outcomes, func(o *berthv1.ReplayOutcome) bool { return o == nil })
	for i := range slices.Backward(outcomes[0].GetProjects()) {
		active := func(o *berthv1.ReplayOutcome) bool {
			r := o.GetProjects()[i]
			return r.GetStarted()+r.GetCancelled()+r.GetWaiting() > 0 || r.GetCpuHours()+r.GetMemoryGibHours() > 0
		}
		if !slices.ContainsFunc(outcomes, active) {
			each(outcomes, func(o *berthv1.ReplayOutcome) { o.Projects = slices.Delete(o.Projects, i, i+1) })
		}
	}
}
