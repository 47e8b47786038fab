package plan

import (
	"cmp"
	"container/heap"
	"iter"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

type jobKey struct{ namespace, name string }

// job is the loop's own state for a job.
type job struct {
	key      jobKey
	priority uint32
	allocs   int // number of allocations in the state
	// evals are the pending evaluations, oldest first. blockedEval is the blocked one, or nil.
	evals       []*berthv1.Evaluation
	blockedEval *berthv1.Evaluation
	trigger     berthv1.Evaluation_Trigger

	due     time.Time // time of the next evaluation, or zero
	queued  bool      // it is in Loop.ready
	again   bool      // it became due during an evaluation
	rolling bool      // older allocations wait for newer ones to run
	bounded bool      // a group has a disruption budget
	// placementGroups are the placement groups that the job belongs to.
	placementGroups []string
	// overQuota is set if instances are waiting for the namespace's quota.
	overQuota bool
	explained time.Time // time of the last explanation

	// For one that waits: since when, in the order in which jobs began to; Loop.tick when
	// it was last found not to fit; to how many nodes' changes a look at it has answered
	// since; and how many looks there have been. What it has claimed is its own.
	since, looked uint64
	sent          int
	looks         uint64
	claims        []*claim

	// registering is the spec while the entry that registers and places it is in flight; see register.
	registering *berthv1.Job
	work        *work    // the evaluation in progress, or nil
	inFlight    int      // entries in flight
	offer       *offered // the offer to an external scheduler, or nil

	spec   *berthv1.Job // the version that groups was compiled from
	groups map[string]*scheduler.Group
	// holdsDrain is set while a drain waits for the job's disks to arrive.
	holdsDrain bool
}

// busy reports whether the job's last plan is still missing from the view. A busy job must not be
// evaluated.
func (j *job) busy() bool { return j.work != nil || j.inFlight > 0 }

// compile returns a group compiled for placement, from a cache if possible.
func (j *job) compile(spec *berthv1.Job, group *berthv1.Group) (*scheduler.Group, error) {
	if j.spec != spec {
		j.spec, j.groups = spec, map[string]*scheduler.Group{}
	}
	if g := j.groups[group.GetName()]; g != nil {
		return g, nil
	}
	g, err := scheduler.Compile(spec, group)
	if err == nil {
		j.groups[group.GetName()] = g
	}
	return g, err
}

// compiler returns a function that compiles an ask's group, of the current or an older version.
func compiler(j *job, spec *berthv1.Job) func(*Ask) (*scheduler.Group, error) {
	return func(a *Ask) (*scheduler.Group, error) {
		if a.Job != nil {
			return scheduler.Compile(a.Job, a.Group)
		}
		return j.compile(spec, a.Group)
	}
}

// job returns the loop's state for a job, and creates it if needed.
func (l *Loop) job(namespace, name string) *job {
	key := jobKey{namespace, name}
	j := l.jobs[key]
	if j == nil {
		j = &job{key: key}
		l.jobs[key] = j
	}
	return j
}

// mark schedules an evaluation no later than at.
func (l *Loop) mark(j *job, at time.Time, trigger berthv1.Evaluation_Trigger) {
	j.trigger = trigger
	if j.due.IsZero() || at.Before(j.due) {
		j.due = at
		heap.Push(&l.timers, timer{at, j})
	}
}

// enqueue makes a job ready, or repeats its evaluation if one is in progress.
func (l *Loop) enqueue(j *job) {
	j.due = time.Time{}
	switch {
	case j.queued:
		j.again = j.again || j.work != nil
	case j.busy():
		j.again = true
	default:
		l.push(j)
	}
}

func (l *Loop) push(j *job) {
	j.queued = true
	l.ready.push(j)
}

// debounced returns when to evaluate a job after an allocation change. Larger jobs wait longer, to
// batch more changes.
func (l *Loop) debounced(j *job, now time.Time) time.Time {
	return now.Add(min(maxDebounce, time.Duration(j.allocs)*l.cfg.Tuning.Debounce))
}

// timers is a heap of jobs by due time. Stale entries are skipped.
type timers []timer

type timer struct {
	at  time.Time
	job *job
}

func (t timers) Len() int { return len(t) }
func (t timers) Less(i, j int) bool {
	return cmp.Or(t[i].at.Compare(t[j].at), cmp.Compare(t[j].job.priority, t[i].job.priority), cmp.Compare(t[i].job.since, t[j].job.since),
		cmp.Compare(t[i].job.key.namespace, t[j].job.key.namespace), cmp.Compare(t[i].job.key.name, t[j].job.key.name)) < 0
}
func (t timers) Swap(i, j int) { t[i], t[j] = t[j], t[i] }
func (t *timers) Push(x any)   { *t = append(*t, x.(timer)) }
func (t *timers) Pop() any {
	old := *t
	x := old[len(old)-1]
	old[len(old)-1] = timer{}
	*t = old[:len(old)-1]
	return x
}

// next returns when the next job is due.
func (t *timers) next() (time.Time, bool) {
	for len(*t) > 0 {
		if first := (*t)[0]; first.job.due.Equal(first.at) {
			return first.at, true
		}
		heap.Pop(t)
	}
	return time.Time{}, false
}

// due removes and yields the jobs that are due.
func (t *timers) due(now time.Time) iter.Seq[*job] {
	return func(yield func(*job) bool) {
		for at, ok := t.next(); ok && !at.After(now); at, ok = t.next() {
			if !yield(heap.Pop(t).(timer).job) {
				return
			}
		}
	}
}
