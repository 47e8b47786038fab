package simulator

import (
	"slices"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

// Outcome is the result of a failure, a drain or a submission.
type Outcome struct {
	// Restarts lists the instances that get a node.
	Restarts []Restart
	// Casualties lists the instances that do not, highest priority first.
	Casualties []Casualty
	// Exits lists the allocations on reachable nodes that end for the sake of the restarts.
	Exits []Exit
	// Slowed is set if so many nodes fail that the servers pace the restarts.
	Slowed bool
}

// Survives reports whether all work that is expected to come back does.
func (o *Outcome) Survives() bool {
	return !slices.ContainsFunc(o.Casualties, func(c Casualty) bool { return c.Expected })
}

// LacksCapacity reports whether more capacity would bring back work that is expected to come back.
func (o *Outcome) LacksCapacity() bool { return o.shortfall() > 0 }

func (o *Outcome) shortfall() (n int) {
	for _, c := range o.Casualties {
		if c.Expected && c.Cause.Fixable() {
			n++
		}
	}
	return n
}

// Restart is an instance that gets a node.
type Restart struct {
	// Previous is the instance's allocation before the question, or nil for a new instance.
	Previous *berthv1.Alloc
	// Alloc is the simulated allocation.
	Alloc *berthv1.Alloc
	// After is the time from the node being marked down until the instance is placed, and Due until it may preempt.
	After, Due time.Duration
	// AwaitsExits is set if the instance may need the capacity of the Exits on its node.
	AwaitsExits bool
	// Shared is set if the instance uses capacity that the other side of its time share lends.
	Shared bool
	// Live is set if a drain migrates the instance live.
	Live bool
}

// Exit is an allocation that is preempted, stops with its gang, or is stopping already.
type Exit struct {
	Alloc *berthv1.Alloc
	// By is a simulated allocation of the job that preempts it, or nil.
	By *berthv1.Alloc
}

// Casualty is an instance that gets no node.
type Casualty struct {
	// Alloc is the instance's allocation before the question. That of a new instance has no node.
	Alloc *berthv1.Alloc
	Cause Cause
	// Expected is false for work that need not come back: batch, best-effort and standby instances,
	// stopped VMs, and the instances of system jobs on the affected nodes.
	Expected bool
	// Detail is the human-readable cause. It names no object of another namespace.
	Detail string
	// Explanation is the scheduler's. It is nil if no placement was tried, and for all but the first
	// casualties, because an explanation visits every node.
	Explanation *berthv1.Explanation
	// PreemptedBy is the "namespace/job" of the job that preempted the instance, or "".
	PreemptedBy string
	// Priority is that of the instance's job.
	Priority uint32

	// asks is set if a placement was tried.
	asks []*scheduler.Ask
}

// Cause is why an instance gets no node.
type Cause int

// The causes of casualties.
const (
	// NoCapacity means that the nodes that could run the instance are too full, or are drained.
	NoCapacity Cause = iota + 1
	// NoMatch means that no node could run the instance, even without the work of other jobs.
	NoMatch
	// OverQuota means that the namespace's quota is used up. For a lost instance, it has been lowered or was borrowed.
	OverQuota
	// Preempted means that the instance is preempted, and then fits nowhere.
	Preempted
	// LocalData means that only the failed node has the instance's data.
	LocalData
	// NeedsFence means that the instance may still run or write, and waits for an operator.
	NeedsFence
	// Policy means that a setting keeps the instance from starting elsewhere.
	Policy
	// PerNode means that the instance of a system job belongs to its node.
	PerNode
)

var causeNames = map[Cause]string{
	NoCapacity: "no_capacity", NoMatch: "no_match", OverQuota: "over_quota", Preempted: "preempted",
	LocalData: "local_data", NeedsFence: "needs_fence", Policy: "policy", PerNode: "per_node",
}

func (c Cause) String() string { return causeNames[c] }

// Fixable reports whether more free capacity on the other nodes would help.
func (c Cause) Fixable() bool { return c == NoCapacity || c == Preempted }
