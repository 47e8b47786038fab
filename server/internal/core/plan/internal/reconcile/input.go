package reconcile

import (
	"iter"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Input is everything that Reconcile reads.
type Input struct {
	// Job is the newest version, or nil if the job was deleted.
	Job *berthv1.Job
	// Deployment is the deployment of the newest version, or nil.
	Deployment *berthv1.Deployment
	// Stable returns the newest earlier version whose rollout succeeded, or nil. It may be nil.
	Stable func() *berthv1.Job
	// RevertRefused is why admission has refused to revert the newest version, or "".
	RevertRefused string
	// Version returns a stored version of the job, or nil.
	Version func(version uint64) *berthv1.Job
	// Allocs are all of the job's allocations, in any order.
	Allocs iter.Seq[*berthv1.Alloc]
	// Node returns a node, or nil if it was removed.
	Node func(id string) *berthv1.Node
	// Feasible returns the nodes that pass a group's static checks. It is called for system jobs.
	Feasible func(group *berthv1.Group) []string
	// Allows reports whether a node passes a group's static checks, whether or not it accepts new
	// allocations. It is called for in-place updates.
	Allows func(group *berthv1.Group, nodeID string) bool
	// Occupied reports whether a draining node has live allocations other than those of system
	// jobs. It may be nil.
	Occupied func(nodeID string) bool
	// Fences reports whether storage pools can cut off an allocation from all volumes that it writes
	// to. It may be nil.
	Fences func(*berthv1.Alloc) bool
	// Requests returns what allocations have served through load balancers since a time. It may be nil.
	Requests func(allocIDs []string, since time.Time) *berthv1.RequestCounts
	// Told reports whether a log entry in flight stops an allocation. It may be nil.
	Told func(allocID string) bool
	// Held reports whether a source of injected tasks has paused its update. It may be nil.
	Held func(source string) bool
	// Passing reports whether all services of an allocation could take traffic. It may be nil.
	Passing func(allocID string) bool
	// Serves reports whether an allocation is ready in a service. It may be nil.
	Serves func(allocID, service string) bool
	// FitsInPlace reports whether an ask's predecessor can be resized on its node. It may be nil.
	FitsInPlace func(*Ask) bool
	Now         time.Time

	// OtherJob returns a job in the same namespace, or nil. It is called for depends_on.
	OtherJob func(name string) *berthv1.Job
	// OtherAllocs iterates over the allocations of such a job. It is called for aftercorr.
	OtherAllocs func(name string) iter.Seq[*berthv1.Alloc]
	// Reservation is the job's reservation if it has a schedule, or nil.
	Reservation *berthv1.Reservation

	// Listening is the time since which the leader has been able to receive heartbeats without
	// interruption.
	Listening time.Time
	// Turn returns a node's turn in a mass outage, or the zero Turn. It may be nil.
	Turn func(nodeID string) Turn
}

// Result lists the changes that bring a job to its desired state.
type Result struct {
	// Changes apply to existing allocations.
	Changes []*berthv1.AllocChange
	// Asks are the instances to be placed.
	Asks []Ask
	// Reductions are the allocations that get the reduced grant of a standby instance, or that of a
	// stopped VM if they have halted.
	Reductions []*berthv1.Alloc
	// Deployment is the updated deployment of the newest version, or nil if it is unchanged.
	Deployment *berthv1.Deployment
	// Revert is the version to resubmit because the newest version's rollout failed, or nil.
	Revert *berthv1.Job
	// Groups counts the changes for each group, in the order of the spec.
	Groups []*berthv1.GroupOutcome
	// Wake is the time of the next deadline or delay that changes the result. Zero means never.
	Wake time.Time
	// Status is the job's status if none of Asks is placed.
	Status Status
	// Rolling is set while older allocations wait to be replaced. The job must then be evaluated
	// again when a pending allocation starts.
	Rolling bool
	// Over is set if no allocation of the job can still be running.
	Over bool
	// Held counts the instances that are omitted from Asks because a predecessor may still be
	// running. The group's outcome in Groups contains the explanation.
	Held int
}

// Status is a job's status with a human-readable reason.
type Status struct {
	Status berthv1.Job_Status
	Reason string
}

// Ask is one instance to be placed, or several consecutive instances without predecessors.
type Ask struct {
	Group *berthv1.Group
	// Job is the older version that Group belongs to, or nil for the newest.
	Job   *berthv1.Job
	Index uint32
	// Count is the number of instances, starting at Index.
	Count int
	// Node is the required node for a system job's instance, or "".
	Node string
	// Previous is the allocation that the instance succeeds, or nil.
	Previous *berthv1.Alloc
	// Replaces is set if Previous is still running. It is stopped when the instance is placed.
	Replaces bool
	// Resizes is set if Previous should be resized in place, and replaced only if the new size
	// does not fit its node.
	Resizes bool
	// Incoming is set if the instance receives Previous by live migration (migrate.go).
	Incoming bool
	// Canary is set if the instance runs next to the old instance with its index.
	Canary bool
	// Standby is set if the instance starts out of service. It then preempts nothing.
	Standby bool
	// Power is the instance's power state, or nil. If it is off, the instance is placed as a stopped VM.
	Power *berthv1.Power
	// Wakes is set if Previous is a standby instance or a stopped VM that returns to service.
	Wakes bool
	// Moves is set if Previous is replaced because its node is draining.
	Moves bool
	// Stays is the reason why the VM of Previous was not migrated live, or "".
	Stays string
	// StopsFirst is set if Previous must exit before its successor is placed. It is stopped only
	// if the successor would then fit.
	StopsFirst bool
	// Provisional is set if Previous is on an unreachable node and will be kept if the node returns.
	// The instance then preempts nothing.
	Provisional bool
	// Preferred is the node to use if the instance fits there, or "".
	Preferred string
	// Penalised is a node to use only if no other fits, or "".
	Penalised string
	// Reschedules is the reschedule history for the new allocation.
	Reschedules []*timestamppb.Timestamp
	// Attempt is the attempt of a gang member, or 0.
	Attempt uint32
}
