// Package simulator answers questions about a cluster's future with the servers' placement code,
// holds, preemption and queue policy. It has no I/O, clock or randomness.
//
// Run plays the queue forward in simulated time. Servers forecast start times and replay their history
// with it, and `berth sim queue` plays generated workloads. A Cluster fails and drains nodes, and
// tries changes.
//
// It decides as package plan of the servers does, whose tests compare the two. It leaves out the
// time that placing, starting and stopping an allocation take.
package simulator

import (
	"context"
	"time"

	"github.com/berthd/berth/internal/workload/queuepolicy"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

// Config is the state from which a simulation starts. Run modifies only Fleet.
type Config struct {
	Now time.Time
	// Until, if not zero, is when the simulation ends.
	Until time.Time
	// Fleet has the nodes and quotas, and the grants of Running and Permanent. It has no holds.
	Fleet *scheduler.Fleet
	// Jobs lists the jobs that run, wait or will arrive.
	Jobs    []Job
	Running []Running
	// Permanent sums up the allocations that neither exit nor can be preempted.
	Permanent []Holding
	// Head is the job for which capacity is held, or nil.
	Head         *Head
	Reservations []*berthv1.Reservation
	// Changes of the same time apply in order. Those until Now apply once the running Instances are on their nodes.
	Changes []Change

	// Namespaces may omit those with the default weight and no past use.
	Namespaces map[string]Namespace
	FairShare  bool
	// Past is nil unless the order weighs past use, now or after a change.
	Past *queuepolicy.PastUse
	// Borrowing is set if some namespace may borrow quota, which others may then reclaim.
	Borrowing bool
	// Disruptions returns how many instances a group may lose. Only Bounded holders need it.
	Disruptions func(scheduler.GroupKey) int
	// Gate may be nil.
	Gate Gate
	// Submitted and Finished are called with an index in Jobs, at the job's submission and
	// after its last exit. They may change the demand of Fleet, and may be nil.
	Submitted, Finished func(job int)
	// Stopped is called for each allocation of a job with Instances, when it exits or is interrupted. It may be nil.
	Stopped func(Stop)
	// FollowRecorded prefers the recorded nodes of an instance that starts when it really did. All jobs must have Instances.
	FollowRecorded bool
	// NoHolds starts every job that fits, as a baseline for comparisons.
	NoHolds bool

	// Budget limits the work of the exact simulation, in steps of roughly 100 ns. Zero is no limit.
	// Once it is spent, the simulation continues with Rough starts, for at most roughBudgets times
	// as much.
	Budget int
}

// Job is a gang, or a group whose instances start one by one.
type Job struct {
	Namespace, User string
	Priority        uint32
	// Seq is the order of arrival of a waiting job. Zero joins the end of the queue.
	Seq uint64
	// Submit is when the job joins the queue, if that is after Config.Now.
	Submit time.Time
	// After lists the jobs that must finish before this one joins the queue, as indexes in Config.Jobs.
	After []int

	// Asks are placed together: a whole gang, or else one instance. A running job without Asks does
	// not return to the queue.
	Asks []*scheduler.Ask
	// Count is how many times Asks wait to be placed. Each exit of an instance adds one, until
	// Backlog is used up, as max_parallel does. MaxParallel is that setting, or zero.
	Count, Backlog, MaxParallel int
	// Shape is equal for jobs whose Asks fit in the same places. It may be empty, which is slower.
	Shape string
	// Partition is equal for jobs that compete for the same nodes. Only Rough starts depend on it.
	Partition string
	// Relaxed, if not nil, replaces Asks once the job has waited for RelaxAfter. Waited is how long
	// it has waited at Config.Now.
	Relaxed            []*scheduler.Ask
	RelaxAfter, Waited time.Duration
	// Preempts is set if the job may preempt.
	Preempts bool

	// MaxRunTime is the limit that the scheduler knows, or zero. RunTime is how long an instance
	// really runs. With zero, it never exits.
	MaxRunTime, RunTime time.Duration
	// Endless is set for a service, which no hold waits for.
	Endless bool
	// Fixed is set if new allocations cannot be preempted.
	Fixed bool
	// Restarts is set if the instances replace those of a node that goes down at Submit. They get the free capacity first.
	Restarts bool
	// LostAfter is how long an allocation waits for a node that a change has marked down. Capacity is set aside for its
	// successor meanwhile, unless Replaced is set: its replacement is then another job, with Restarts.
	LostAfter time.Duration
	Replaced  bool

	// Instances, if not nil, replaces RunTime. It has Count plus Backlog elements, which start in order.
	Instances []Lifetime
	// Checkpoints is set if one of the Instances keeps its progress when it is interrupted.
	Checkpoints bool
}

// Running is an allocation that holds its grant at Config.Now.
type Running struct {
	scheduler.Holder
	// Job is an index in Config.Jobs.
	Job int
	// Exit is zero if the allocation never exits.
	Exit time.Time
}

// Holding is an amount of resources that is charged to a user.
type Holding struct {
	Namespace, User string
	Use             scheduler.Use
}

// Head is the job at the head of the queue.
type Head struct {
	// Job is an index in Config.Jobs.
	Job int
	// Hold belongs to another fleet, and is only copied.
	Hold *scheduler.Hold
	// Planned is when the hold was last planned. For Horizon, see queuepolicy.Head.
	Planned, Horizon time.Time
}

// Namespace is what fair share needs to know about a namespace.
type Namespace struct {
	ID     string
	Weight uint32
}

// A Gate keeps jobs waiting for a reason other than capacity and quota, such as a cap on a user's
// jobs. A job that it refuses gets no hold. Jobs are indexes in Config.Jobs.
type Gate interface {
	// Admits reports whether the Asks of a job may be placed now.
	Admits(job int) bool
	// Granted is called for each allocation of Config.Running, and for each new one.
	Granted(job int, a *berthv1.Alloc)
	// Released is called when such an allocation exits.
	Released(job int, a *berthv1.Alloc)
}

// Start is one placement of a job's Asks: a gang, or one instance.
type Start struct {
	// Job is an index in Config.Jobs, and Instance one in its Instances if it has any.
	Job, Instance int
	Time          time.Time
	Placements    []scheduler.Placement
	// BackfillUntil is when backfill had to exit, or zero if there could be none.
	BackfillUntil time.Time
	// Rough is set once Config.Budget is spent. The jobs of a partition then start strictly in
	// order, without backfill or preemption, which is far cheaper than planning holds.
	Rough bool
}

// Run calls visit for each start, in order. It returns when visit returns false, nothing more can
// happen, or all of the budget is spent. The only error is that of ctx.
func Run(ctx context.Context, cfg Config, visit func(Start) bool) error {
	s := newSimulation(cfg, visit)
	for s.schedule(ctx); !s.done(ctx) && s.hasEvents(); s.schedule(ctx) {
		s.advance()
	}
	return ctx.Err()
}
