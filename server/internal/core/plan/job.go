package plan

import (
	"cmp"
	"container/heap"
	"slices"
	"time"

	"github.com/berthd/berth/internal/workload/queuepolicy"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/plan/internal/reconcile"
	"github.com/berthd/berth/server/internal/core/state"
)

type jobKey struct{ namespace, name string }

// job is the loop's own state for a job.
type job struct {
	key      jobKey
	view     func() *state.View // the state that groups are compiled against
	priority uint32
	user     *berthv1.Author // who the job is charged to; may be nil
	allocs   int             // number of allocations in the state
	// evals are the pending evaluations, oldest first. blockedEval is the blocked or failed
	// one, or nil.
	evals       []*berthv1.Evaluation
	blockedEval *berthv1.Evaluation
	trigger     berthv1.Evaluation_Trigger

	due     time.Time // time of the next evaluation, or zero
	queued  bool      // the job is in Loop.ready
	requeue bool      // the job became due during an evaluation
	rolling bool      // older allocations wait for newer ones to run
	bounded bool      // a group has a disruption budget
	standby bool      // a group has standby instances
	refills bool      // a group has max_parallel
	// sharesWith lists the jobs of the time shares that the job takes part in. See time_share.go.
	sharesWith []string
	// placementGroups are the placement groups that the job belongs to.
	placementGroups []string
	explained       time.Time // time of the last explanation

	// running and endless mirror the job's status and type.
	running, endless bool
	maxRunTime       time.Duration

	// seq orders the blocked jobs by queueTime. It is 0 while the job is not blocked.
	seq       uint64
	queueTime time.Time
	// evaluations counts the finished evaluations.
	evaluations uint64
	// wakeOrder orders the jobs that were woken from the queue. It is 0 for others.
	wakeOrder uint64
	// retry is set if the next evaluation must try to place the blocked asks; see keepsWaiting.
	retry bool
	// rivals have a job that fits on a node that was offered to this job.
	rivals queuepolicy.Rivals
	// holdsQuota is set if other jobs wait because the namespace's free quota is held for this
	// job.
	holdsQuota bool
	// deferred is set if the job's asks were last queued because it was held or before its begin time.
	deferred bool
	subject  capSubject
	claims   []*claim
	earmarks map[instanceKey]*earmark

	revert   autoRevert
	refusals refusals

	// registering is the spec while the entry that registers and places it is in flight; see register.
	registering *berthv1.Job
	work        *work     // the evaluation in progress, or nil
	inFlight    int       // entries in flight
	offer       *jobOffer // the offer to an external scheduler, or nil

	spec   *berthv1.Job // the version that groups was compiled from
	groups map[string]*scheduler.Group
}

// busy reports whether the job's last plan is still missing from the view. A busy job must not be
// evaluated.
func (j *job) busy() bool { return j.work != nil || j.inFlight > 0 }

// newest returns the job's newest version, from the view or from a registration in flight.
func (j *job) newest() *berthv1.Job {
	if stored := j.view().Job(j.key.namespace, j.key.name); stored != nil {
		return stored
	}
	return j.registering
}

// compile returns a group compiled for placement, from a cache if possible.
func (j *job) compile(spec *berthv1.Job, group *berthv1.Group) (*scheduler.Group, error) {
	return j.compileAs(spec, group, false)
}

// compileAs is like compile. If ranked is set, the instances are gang members that get a rank.
func (j *job) compileAs(spec *berthv1.Job, group *berthv1.Group, ranked bool) (*scheduler.Group, error) {
	if j.spec != spec {
		j.spec, j.groups = spec, map[string]*scheduler.Group{}
	}
	key := group.GetName()
	if ranked {
		key += "/ranked"
	}
	if g := j.groups[key]; g != nil {
		return g, nil
	}
	g, err := compileGroup(j.view(), spec, group, ranked)
	if err == nil {
		j.groups[key] = g
	}
	return g, err
}

// compiler returns a function that compiles an ask's group, of the current or an older version.
func compiler(j *job, spec *berthv1.Job) func(*reconcile.Ask) (*scheduler.Group, error) {
	return func(a *reconcile.Ask) (g *scheduler.Group, err error) {
		switch {
		case a.Power.GetOff():
			g, err = compileStopped(j.view(), cmp.Or(a.Job, spec), a.Group)
		case a.Job != nil:
			g, err = compileGroup(j.view(), a.Job, a.Group, a.Attempt > 0)
		default:
			g, err = j.compileAs(spec, a.Group, a.Attempt > 0)
		}
		if err != nil {
			return nil, err
		}
		return g.Succeeding(predecessorOf(j.view(), a)), nil
	}
}

// predecessorOf returns what the VMs of the allocation that an ask replaces need from a node.
func predecessorOf(view *state.View, a *reconcile.Ask) scheduler.Predecessor {
	// The asks of a gang share one group.
	if a.Previous == nil || a.Group.GetGang() || a.Attempt > 0 || !slices.ContainsFunc(a.Group.GetTasks(), (*berthv1.Task).HasVirtualCPUs) {
		return scheduler.Predecessor{}
	}
	return scheduler.PredecessorOf(a.Previous, view.Node(a.Previous.GetNodeId()), a.Incoming)
}

// job returns the loop's state for a job, and creates it if needed.
func (l *Loop) job(namespace, name string) *job {
	key := jobKey{namespace, name}
	j := l.jobs[key]
	if j == nil {
		j = &job{key: key, view: l.currentView}
		l.jobs[key] = j
	}
	return j
}

func (l *Loop) currentView() *state.View { return l.view }

// detachedJob returns the state of a job for a dry run.
func detachedJob(view *state.View, spec *berthv1.Job) *job {
	return &job{key: jobKey{spec.GetNamespace(), spec.GetName()}, view: func() *state.View { return view }}
}

// schedule schedules an evaluation no later than at.
func (l *Loop) schedule(j *job, at time.Time, trigger berthv1.Evaluation_Trigger) {
	j.trigger = trigger
	if j.due.IsZero() || at.Before(j.due) {
		j.due = at
		heap.Push(&l.timers, timer{at, j})
	}
}

// enqueue makes a job ready, or repeats its evaluation if one is in progress.
func (l *Loop) enqueue(j *job) {
	switch {
	case j.queued:
		j.requeue = j.requeue || j.work != nil
	case j.busy():
		j.requeue = true
	default:
		l.push(j)
	}
}

func (l *Loop) push(j *job) {
	j.queued = true
	l.ready.push(j)
}

// debounceTime returns when to evaluate a job after an allocation change. Larger jobs wait longer, to
// batch more changes.
func (l *Loop) debounceTime(j *job, now time.Time) time.Time { return now.Add(l.debounce(j)) }

func (l *Loop) debounce(j *job) time.Duration {
	return min(maxDebounce, time.Duration(j.allocs)*l.cfg.Tuning.Debounce).Truncate(time.Millisecond)
}

// timers is a heap of jobs by due time. Stale entries are skipped.
type timers []timer

type timer struct {
	at  time.Time
	job *job
}

func (t timers) Len() int           { return len(t) }
func (t timers) Less(i, j int) bool { return t[i].at.Before(t[j].at) }
func (t timers) Swap(i, j int)      { t[i], t[j] = t[j], t[i] }
func (t *timers) Push(x any)        { *t = append(*t, x.(timer)) }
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

// due removes and returns the jobs that are due, in the order of compareJobs.
func (t *timers) due(now time.Time) (jobs []*job) {
	for at, ok := t.next(); ok && !at.After(now); at, ok = t.next() {
		j := heap.Pop(t).(timer).job
		j.due = time.Time{}
		jobs = append(jobs, j)
	}
	slices.SortFunc(jobs, compareJobs)
	return jobs
}

// compareJobs orders evaluations: by priority, then those woken from the queue, then by waiting time.
func compareJobs(a, b *job) int {
	// Subtracting 1 wraps an unset value around, so that it sorts last.
	return cmp.Or(cmp.Compare(b.priority, a.priority), cmp.Compare(a.wakeOrder-1, b.wakeOrder-1), cmp.Compare(a.seq-1, b.seq-1),
		cmp.Compare(a.submitted(), b.submitted()), cmp.Compare(a.key.namespace, b.key.namespace), cmp.Compare(a.key.name, b.key.name))
}

// submitted returns the revision of the job's oldest pending evaluation, or 0.
func (j *job) submitted() uint64 {
	if len(j.evals) == 0 {
		return 0
	}
	return j.evals[0].GetCreateRevision()
}
