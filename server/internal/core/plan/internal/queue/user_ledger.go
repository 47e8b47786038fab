package queue

import (
	"github.com/berthd/berth/internal/workload/queuepolicy"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

// Charge describes how a job counts against the caps of its user.
type Charge struct {
	User, Namespace, Pool string
	// Counts is set if the caps apply to the job. Other jobs are tracked too, because a job's type can change.
	Counts bool
	// PerInstance is set if each instance counts as a job.
	PerInstance bool
}

// UserLedger sums up the running batch jobs of each user.
type UserLedger struct {
	jobs  map[Key]chargedJob
	users map[string]map[Charge]queuepolicy.UserUsage
}

type chargedJob struct {
	charge Charge
	// grants counts each grant as a job.
	grants queuepolicy.UserUsage
}

func (j chargedJob) usage() queuepolicy.UserUsage {
	if !j.charge.PerInstance {
		j.grants.Jobs = min(j.grants.Jobs, 1)
	}
	return j.grants
}

// NewUserLedger returns an empty ledger.
func NewUserLedger() *UserLedger {
	return &UserLedger{jobs: map[Key]chargedJob{}, users: map[string]map[Charge]queuepolicy.UserUsage{}}
}

// Grant adds a grant of a job, and sets the job's charge.
func (l *UserLedger) Grant(job Key, c Charge, grant *berthv1.Assignment) {
	l.set(job, chargedJob{c, l.jobs[job].grants.Plus(queuepolicy.UserUsageOf(1, scheduler.UseOf(grant)), 1)})
}

// Release reverts Grant, and returns the job's user. It reports false if the job does not count against the caps.
func (l *UserLedger) Release(job Key, grant *berthv1.Assignment) (user string, ok bool) {
	j, ok := l.jobs[job]
	if ok {
		l.set(job, chargedJob{j.charge, j.grants.Minus(queuepolicy.UserUsageOf(1, scheduler.UseOf(grant)))})
	}
	return j.charge.User, j.charge.Counts
}

// Recharge moves a job's grants to another charge. If it moves any, it returns their previous user.
func (l *UserLedger) Recharge(job Key, c Charge) (previous string, moved bool) {
	j, ok := l.jobs[job]
	if moved = ok && j.charge != c; moved {
		l.set(job, chargedJob{c, j.grants})
	}
	return j.charge.User, moved
}

// Runs reports whether a job has a grant.
func (l *UserLedger) Runs(job Key) bool { return l.jobs[job].grants.Jobs > 0 }

// Used returns what counts against a cap of a user.
func (l *UserLedger) Used(user string, limit queuepolicy.UserCap) (used queuepolicy.UserUsage) {
	for c, usage := range l.users[user] {
		if c.Counts && limit.Covers(c.Namespace, c.Pool) {
			used = used.Plus(usage, 1)
		}
	}
	return used
}

func (l *UserLedger) set(job Key, next chargedJob) {
	if old, ok := l.jobs[job]; ok {
		charges := l.users[old.charge.User]
		if charges[old.charge] = charges[old.charge].Minus(old.usage()); charges[old.charge].Jobs == 0 {
			delete(charges, old.charge)
		}
		if len(charges) == 0 {
			delete(l.users, old.charge.User)
		}
		delete(l.jobs, job)
	}
	if next.grants.Jobs == 0 {
		return
	}
	c := next.charge
	if l.users[c.User] == nil {
		l.users[c.User] = map[Charge]queuepolicy.UserUsage{}
	}
	l.jobs[job], l.users[c.User][c] = next, l.users[c.User][c].Plus(next.usage(), 1)
}
