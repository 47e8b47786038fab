package simulator

import (
	"slices"
	"time"

	"github.com/berthd/berth/scheduler"
)

// Lifetime describes an instance or a gang whose run time is known, as in a replay.
type Lifetime struct {
	// RunTime is zero if the instance does not exit before Until.
	RunTime time.Duration
	// Until, if not zero, is when the instance is stopped or leaves the queue.
	Until time.Time
	// Recorded lists its real starts, in order. One before Config.Now means that it still runs then. If it does not
	// fit there, it joins the queue with the rest of its run time.
	Recorded []Recorded
}

// Recorded is a real start of an instance or a gang.
type Recorded struct {
	Time  time.Time
	Sites []Site
}

// recordedWithin is how close a simulated start must be to a recorded one to count as the same.
const recordedWithin = time.Second

// Site is where an allocation runs.
type Site struct {
	// Ask is an index in Job.Asks.
	Ask int
	// NodeID is empty if any node will do.
	NodeID string
}

// Stop is the end of an allocation of one of a job's Instances.
type Stop struct {
	// Job and Instance are as in Start.
	Job, Instance int
	Time          time.Time
	// Interrupted is set if the allocation was preempted or lost its node. The instance returns to the queue.
	Interrupted bool
}

// instances is the state of a job's Instances.
type instances struct {
	// idle lists those that have yet to start, or to start again, in order.
	idle []int
	// progress is the part of an instance's run time that it need not repeat.
	progress map[int]time.Duration
	finished bool
}

func (in *instances) removeIdle(position int) {
	if position == 0 {
		in.idle = in.idle[1:]
	} else {
		in.idle = slices.Delete(in.idle, position, position+1)
	}
}

func (in *instances) addProgress(instance int, d time.Duration) {
	if in.progress == nil {
		in.progress = map[int]time.Duration{}
	}
	in.progress[instance] += d
}

// exitOf returns when an instance exits, or zero if it never does.
func (e *entry) exitOf(instance int, started time.Time) time.Time {
	in := Lifetime{RunTime: e.RunTime}
	if e.Instances != nil {
		in = e.Instances[instance]
	}
	exit := started.Add(max(in.RunTime-e.progress[instance], time.Nanosecond))
	if in.RunTime <= 0 || !in.Until.IsZero() && in.Until.Before(exit) {
		return in.Until
	}
	return exit
}

// initInstances places a job's instances that already run, and schedules the withdrawals.
func (s *simulation) initInstances(e *entry) {
	for i := range e.Instances {
		switch {
		case !s.resume(e, i):
			e.idle = append(e.idle, i)
		case e.unsubmitted > 0:
			e.unsubmitted--
		default:
			e.backlog--
		}
		if until := e.Instances[i].Until; !until.IsZero() {
			s.add(event{at: later(until, s.now), run: func() { s.withdraw(e, i) }})
		}
	}
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// resume places an instance that runs at Config.Now, and reports whether it does and fits on its nodes.
func (s *simulation) resume(e *entry, instance int) bool {
	recorded := e.Instances[instance].Recorded
	if len(recorded) == 0 || !recorded[0].Time.Before(s.now) {
		return false
	}
	placed := s.placeOn(e, recorded[0].Sites)
	if len(placed) == 0 {
		e.addProgress(instance, s.now.Sub(recorded[0].Time))
		return false
	}
	s.revision++
	s.grant(e, placed, instance, recorded[0].Time)
	s.stopped = s.stopped || !s.visit(Start{Job: e.index, Instance: instance, Time: s.now, Placements: placed})
	return true
}

// placeOn places an allocation on each site, or none.
func (s *simulation) placeOn(e *entry, sites []Site) (placed []scheduler.Placement) {
	for _, site := range sites {
		ask := &scheduler.Ask{Group: e.asks[site.Ask].Group, Count: 1, Silent: true}
		if site.NodeID != "" {
			ask.Nodes = []string{site.NodeID}
		}
		one, _ := scheduler.Place(s.fleet, []*scheduler.Ask{ask})
		if len(one) == 0 {
			for _, p := range placed {
				s.fleet.Undo(e.asks[p.Ask].Group, p)
			}
			return nil
		}
		one[0].Ask = site.Ask
		placed = append(placed, one[0])
	}
	return placed
}

// placeNext is like place. With Config.FollowRecorded, instances that really started now get their real nodes if they
// fit there. The servers' choice among the nodes that fit depends on timing, and a busy queue amplifies a different one.
func (s *simulation) placeNext(e *entry, n int, usesHold bool) (placed []scheduler.Placement) {
	isNow := func(r Recorded) bool { return r.Time.Sub(s.now).Abs() <= recordedWithin }
	for next := 0; s.cfg.FollowRecorded && n > 0; next, n = next+1, n-1 {
		recorded := e.Instances[e.idle[next]].Recorded
		var one []scheduler.Placement
		if i := slices.IndexFunc(recorded, isNow); i >= 0 {
			s.withAccess(e, usesHold, func() { one = s.placeOn(e, recorded[i].Sites) })
		}
		if len(one) == 0 {
			break
		}
		placed = append(placed, one...)
	}
	if n == 0 {
		return placed
	}
	return append(placed, s.place(e, n, usesHold)...)
}

func (s *simulation) reportStop(a *allocation) {
	if s.cfg.Stopped != nil && a.entry.Instances != nil {
		s.cfg.Stopped(Stop{Job: a.entry.index, Instance: a.instance, Time: s.now, Interrupted: a.evicted})
	}
}

// requeue returns the instance or gang of an interrupted allocation to the queue.
func (s *simulation) requeue(a *allocation) {
	e := a.entry
	if s.arrivals = append(s.arrivals, arrival{e, 1}); e.Instances == nil {
		return
	}
	position, _ := slices.BinarySearch(e.idle, a.instance)
	if e.idle = slices.Insert(e.idle, position, a.instance); e.Checkpoints {
		e.addProgress(a.instance, s.now.Sub(a.started))
	}
	if until := e.Instances[a.instance].Until; !until.IsZero() && !until.After(s.now) {
		s.withdraw(e, a.instance)
	}
}

// withdraw removes an instance that does not run. One that runs exits at its Until.
func (s *simulation) withdraw(e *entry, instance int) {
	position, idle := slices.BinarySearch(e.idle, instance)
	if !idle {
		return
	}
	e.removeIdle(position)
	switch arriving := s.arrivalOf(e); {
	case e.backlog > 0:
		e.backlog--
	case e.unsubmitted > 0:
		e.unsubmitted--
	case arriving >= 0:
		s.arrivals[arriving].count--
	default:
		if s.dequeue(e); e.waiting == 0 {
			if s.releaseClaim(e.claim); s.isHead(e) {
				s.releaseHead()
			}
		}
	}
	s.finishIfDone(e)
}
