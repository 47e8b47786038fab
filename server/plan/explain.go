package plan

import (
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

// Explaining a blocked job visits every node, so an explanation is refreshed at most every
// explainEvery. Jobs with identical asks share an explanation for shareFor.
const (
	explainEvery = 10 * time.Second
	shareFor     = time.Second
)

// maxExplained limits the instances for which an explanation searches for victims.
const maxExplained = 64

// maxNamed bounds the allocations that a remedy names.
const maxNamed = 2

// enrich adds to the explanations of unplaced asks: which allocations hold the missing resources,
// and which priority would preempt them. t is a fresh trial on the fleet.
func enrich(f *scheduler.Fleet, c *occupancy, t *scheduler.Trial, spec *berthv1.Job, config *berthv1.SchedulerConfig, units []*askSet,
	explained func(*askSet) *berthv1.Explanation, together bool) {
	for _, unit := range units {
		if e := explained(unit); e != nil {
			scheduler.NameHolders(f, e, c.on)
		}
	}
	remedy := priorityRemedy(t, spec, config, units, together)
	for _, unit := range units {
		if e := explained(unit); e != nil && remedy != "" {
			e.Remedies = append([]string{remedy}, e.GetRemedies()...)
		}
		if !together {
			break // independent asks are explained one at a time
		}
	}
}

// priorityRemedy returns a remedy that names the priority needed, its victims and the number of instances
// placed, or "".
func priorityRemedy(t *scheduler.Trial, spec *berthv1.Job, config *berthv1.SchedulerConfig, units []*askSet, together bool) string {
	left := 0
	for _, unit := range units {
		left += unit.left
	}
	ways := findPreemptions(t, units, abovePriorities, maxExplained, together)
	defer t.Undo()
	if len(ways) == 0 {
		return ""
	}
	needed := highestOf(ways[0])
	if together {
		for _, way := range ways {
			needed = max(needed, highestOf(way))
		}
	}
	var victims []string
	places := 0
	for _, way := range ways {
		if highestOf(way) <= needed {
			places++
			for _, v := range way.Victims {
				victims = append(victims, v.Alloc.Name())
			}
		}
	}
	if len(victims) == 0 || needed >= 100 {
		return ""
	}
	if more := len(victims) - maxNamed; more > 0 {
		victims = append(victims[:maxNamed], fmt.Sprintf("%d more", more))
	}
	what := fmt.Sprintf("place %d", places)
	if places >= left && left > 1 || together {
		what = fmt.Sprintf("place all %d", left)
	}
	condition := fmt.Sprintf("priority %d or more", needed+1)
	switch {
	case needed >= spec.GetPriority():
	case config.GetNoPreemption():
		condition = "preemption, which is disabled in this cluster,"
	case !preempts(spec, config):
		condition = "preempt = true"
	default:
		return "" // the job can already preempt them
	}
	return fmt.Sprintf("%s would preempt %s and %s", condition, strings.Join(victims, ", "), what)
}

// abovePriorities is higher than any valid priority.
const abovePriorities = 101

// highestOf returns the highest priority among the victims.
func highestOf(way preemption) (p uint32) {
	for _, v := range way.Victims {
		p = max(p, v.Priority)
	}
	return p
}

// enrich completes the explanation of a blocked job, unless a recent one can be reused.
func (l *Loop) enrich(j *job, rest []*askSet, together bool) {
	w := j.work
	if w.silent || rest[0].overQuota {
		return
	}
	key := ""
	if !together {
		if key = shareKey(w.spec, rest[0]); l.recall(key, w.now) != nil {
			return
		}
	}
	l.withAccess(l.access(j, asksOf(rest, true), false), func() {
		enrich(l.fleet, l.occupancy, l.occupancy.trial(l.fleet), w.spec, l.view.SchedulerConfig(), rest,
			func(unit *askSet) *berthv1.Explanation { return w.outcomes[unit.name()].GetExplanation() }, together)
	})
	if !together {
		l.remember(key, w.outcomes[rest[0].name()].GetExplanation(), w.now)
	}
}

// recallFor returns a recent explanation for identical asks, or nil.
func (l *Loop) recallFor(j *job, unit *askSet) *berthv1.Explanation {
	if j.work.silent || len(l.shared) == 0 || l.fleet.Quotas().Limited(j.key.namespace) {
		return nil
	}
	return l.recall(shareKey(j.work.spec, unit), j.work.now)
}

// shareKey returns a key that is equal for asks with the same explanation.
func shareKey(spec *berthv1.Job, unit *askSet) string {
	return fmt.Sprint(unit.left, spec.GetMaxRunTime().AsDuration(), preempts(spec, nil), " ", shapeID(unit, dependsOnJob(spec, unit)))
}

// shared is a cached explanation.
type shared struct {
	at   time.Time
	tick uint64 // valid until capacity is freed
	e    *berthv1.Explanation
}

// maxShared limits the size of the cache.
const maxShared = 256

// recall returns a copy of a valid cached explanation, or nil.
func (l *Loop) recall(key string, now time.Time) *berthv1.Explanation {
	if s, ok := l.shared[key]; ok && s.tick == l.tick && now.Sub(s.at) < shareFor {
		return proto.Clone(s.e).(*berthv1.Explanation)
	}
	return nil
}

func (l *Loop) remember(key string, e *berthv1.Explanation, now time.Time) {
	if len(l.shared) >= maxShared {
		clear(l.shared)
	}
	if e != nil {
		l.shared[key] = shared{now, l.tick, e}
	}
}

// fitEvaluation truncates an evaluation to fit a log entry. It starts with the last group, and
// shortens lists before it drops explanations.
func fitEvaluation(e *berthv1.Evaluation) {
	shorten := []func(*berthv1.GroupOutcome){
		func(g *berthv1.GroupOutcome) { g.Preemptions = g.Preemptions[:min(len(g.Preemptions), 8)] },
		func(g *berthv1.GroupOutcome) {
			if g.Explanation != nil {
				g.Explanation.Nearest = g.Explanation.Nearest[:min(len(g.Explanation.Nearest), 1)]
			}
		},
		func(g *berthv1.GroupOutcome) { g.Explanation, g.Preemptions = nil, nil },
	}
	for _, cut := range shorten {
		for i := len(e.GetGroups()) - 1; i >= 0 && proto.Size(e) > maxPlan; i-- {
			e.Groups[i] = proto.Clone(e.Groups[i]).(*berthv1.GroupOutcome)
			cut(e.Groups[i])
		}
	}
}
