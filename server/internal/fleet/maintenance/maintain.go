// Package maintenance runs the resources of the kind maintenance on the leader.
//
// All progress is in the resource's status. A reconciliation acts only on the step that is already
// stored, and then stores the next one, so a new leader continues where the previous one stopped.
// Every action is idempotent.
package maintenance

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/fleet/fleetkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/plan"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/fleet/nodeops"
)

const (
	// tick is the interval at which nodes in progress are checked, and nextStep the delay after a change.
	tick     = time.Second
	nextStep = 50 * time.Millisecond
	// surveyPause limits the share of time that a large cluster spends on explaining drains.
	surveyPause = 10
	// These limits keep the status within one log entry.
	maxFinished = 30
	maxNext     = 20
	maxMessage  = 400 // bytes
	maxStopped  = 200 // allocations of all active nodes
)

// Config is the controller's access to the cluster.
type Config struct {
	Leader controllers.Leader
	Ops    nodeops.Ops
	// Raft returns the servers and their replication progress.
	Raft func(context.Context) (*berthv1.GetRaftResponse, error)
	// Admit applies the namespace's current drivers, limits and image policies to a stored job.
	Admit func(context.Context, *berthv1.Job) (*berthv1.Job, error)
	// Check returns the report of a cluster check, which it starts for a node if necessary.
	Check func(ctx context.Context, name, node string) (*berthv1.ClusterCheckStatus, error)
	// HostRisk returns why storage or tenant networks cannot spare a node's host now, or "". It may be nil.
	HostRisk func(context.Context, *berthv1.Node) string
}

// Run reconciles all maintenances until ctx is cancelled.
func Run(ctx context.Context, c Config) {
	controllers.ForKind[*berthv1.Maintenance]{
		Kind: fleetkind.Maintenance, Name: fleetkind.Maintenance.Name, Apply: c.apply, Cleanup: c.cleanup,
	}.Controller(c.Leader).Run(ctx)
}

// run is one reconciliation of a maintenance.
type run struct {
	Config
	resource *berthv1.Resource
	spec     *berthv1.Maintenance
	status   *berthv1.MaintenanceStatus
	owner    string
	now      time.Time
	// blocked describes the first node whose step may need an operator.
	blocked string
	// survey is shared by the draining nodes, and surveyed is the time spent on it.
	survey   *plan.DrainSurvey
	surveyed time.Duration
}

func (c Config) newRun(r *berthv1.Resource, spec *berthv1.Maintenance) *run {
	return &run{Config: c, resource: r, spec: spec, status: fleetkind.MaintenanceStatus(r), owner: r.AsOwner(), now: time.Now()}
}

func (r *run) view() *state.View { return r.Leader.Store.View() }

func (c Config) apply(ctx context.Context, stored *berthv1.Resource, spec *berthv1.Maintenance, out *berthv1.ResourceStatus) (time.Duration, error) {
	r := c.newRun(stored, spec)
	s := r.status
	if s.GetEndTime() != nil {
		return 0, nil
	}
	before := proto.CloneOf(s)
	s.StartTime = cmp.Or(s.GetStartTime(), timestamppb.New(r.now))
	retry := spec.GetRetry() > s.GetRetry()
	s.Retry = max(s.GetRetry(), spec.GetRetry())
	for _, n := range s.GetActive() {
		if retry && n.GetFailed() {
			r.retry(n)
		} else {
			r.advance(ctx, n)
		}
	}
	s.Active = slices.DeleteFunc(s.Active, r.retire)
	r.summarize(r.take())
	if s.GetState() != before.GetState() {
		c.Leader.Log.Info("maintenance is "+s.GetState(), "maintenance", stored.GetName(), "progress", s.GetProgress(), "reason", s.GetReason())
	}
	out.Details = resource.Encode(s)
	if s.GetState() == fleetkind.MaintenanceFailed {
		out.Ready, out.Reason = false, s.GetReason()
	}
	switch {
	case !proto.Equal(s, before):
		return max(nextStep, surveyPause*r.surveyed), nil
	case len(s.GetActive()) > 0:
		return max(tick, surveyPause*r.surveyed), nil
	}
	return 0, nil
}

// failure returns the first failed node, or nil.
func (r *run) failure() *berthv1.NodeMaintenance {
	if i := slices.IndexFunc(r.status.GetActive(), (*berthv1.NodeMaintenance).GetFailed); i >= 0 {
		return r.status.GetActive()[i]
	}
	return nil
}

// halted reports whether no further host may be changed.
func (r *run) halted() bool { return r.spec.GetPaused() || r.spec.GetCancelled() || r.failure() != nil }

// retire records a node that has left the active ones, and reports whether it has.
func (r *run) retire(n *berthv1.NodeMaintenance) bool {
	s := r.status
	switch n.GetStep() {
	case stepDone:
		s.Done++
	case stepSkipped:
		s.Skipped++
	default:
		return n.GetStep() == stepDropped
	}
	n.Drivers, n.BootId, n.HealthyTime, n.StoppedAllocs = nil, "", nil, nil
	s.Finished = append(s.Finished[max(0, len(s.Finished)+1-maxFinished):], n)
	return true
}

// take activates the next nodes of the current rack. It returns why the selection is invalid, or "".
func (r *run) take() (invalid string) {
	s := r.status
	free := func() bool { return !r.halted() && len(s.GetActive()) < int(r.spec.GetMaxNodes()) }
	if s.GetLastNode() != "" && !free() {
		return "" // scanning the nodes is the expensive part of a reconciliation
	}
	pending := r.pending()
	if s.GetLastNode() == "" {
		if name := r.unknownAttribute(); name != "" {
			return fmt.Sprintf("no node has the attribute %.80q; correct its name, or use the operator not_set to select nodes without it", name)
		}
		for _, name := range r.spec.GetNodes() {
			if !slices.Contains(r.spec.GetSkip(), name) && !slices.ContainsFunc(pending, func(n *berthv1.Node) bool { return n.GetName() == name }) {
				return fmt.Sprintf("node %q does not exist, is newer than the maintenance or is not selected by pool and constraint", name)
			}
		}
		if len(pending) == 0 {
			return "no node is selected"
		}
	}
	for ; len(pending) > 0; pending = pending[1:] {
		n := pending[0]
		namesake := n.Rack() == s.GetRack() && n.GetName() == s.GetLastNode() // the position could not tell them apart later
		if !namesake && (!free() || len(s.GetActive()) > 0 && n.Rack() != s.GetRack()) {
			break
		}
		s.Rack, s.LastNode = n.Rack(), n.GetName()
		s.Active = append(s.Active, &berthv1.NodeMaintenance{
			NodeId: n.GetId(), Name: n.GetName(), Rack: fmt.Sprintf("%.64s", n.Rack()), Step: stepWait, StepTime: timestamppb.New(r.now),
		})
	}
	s.Total, s.Next = s.GetDone()+s.GetSkipped()+uint32(len(s.GetActive())+len(pending)), nil
	for _, n := range pending[:min(len(pending), maxNext)] {
		s.Next = append(s.Next, n.GetName())
	}
	return ""
}

// unknownAttribute returns an attribute that a constraint tests and no node has, or "". With !=, a
// misspelled attribute would select every node.
func (r *run) unknownAttribute() string {
	has := func(attribute string) bool {
		for n := range r.view().Nodes("") {
			if failed, _ := scheduler.FailedConstraint(n, []*berthv1.Constraint{{Attribute: attribute, Operator: "is_set"}}); failed == "" {
				return true
			}
		}
		return false
	}
	for _, c := range r.spec.GetConstraints() {
		if c.GetOperator() != "not_set" && !has(c.GetAttribute()) {
			return c.GetAttribute()
		}
	}
	return ""
}

// pending returns the selected nodes that have not been taken, in order.
func (r *run) pending() (nodes []*berthv1.Node) {
	s := r.status
	taken := map[string]bool{} // a job may have changed a node's rack
	for _, n := range slices.Concat(s.GetActive(), s.GetFinished()) {
		taken[n.GetNodeId()] = true
	}
	for n := range r.view().Nodes("") {
		if cmp.Or(cmp.Compare(n.Rack(), s.GetRack()), cmp.Compare(n.GetName(), s.GetLastNode())) > 0 && !taken[n.GetId()] && r.selects(n) {
			nodes = append(nodes, n)
		}
	}
	slices.SortStableFunc(nodes, func(a, b *berthv1.Node) int {
		return cmp.Or(cmp.Compare(a.Rack(), b.Rack()), cmp.Compare(a.GetName(), b.GetName()))
	})
	return nodes
}

func (r *run) selects(n *berthv1.Node) bool {
	switch pool, names := r.spec.GetPool(), r.spec.GetNodes(); {
	case n.IsMachine() || n.GetCreateRevision() > r.resource.GetCreateRevision(),
		pool != "" && pool != scheduler.AllPools && pool != cmp.Or(n.GetPool(), "default"),
		len(names) > 0 && !slices.Contains(names, n.GetName()):
		return false
	}
	failed, err := scheduler.FailedConstraint(n, r.spec.GetConstraints())
	return err == nil && failed == ""
}

// summarize derives the state from the nodes.
func (r *run) summarize(invalid string) {
	s := r.status
	idle := len(s.GetActive()) == 0
	s.Progress, s.Reason = fmt.Sprintf("%d/%d", s.GetDone()+s.GetSkipped(), s.GetTotal()), ""
	switch failed := r.failure(); {
	case r.spec.GetCancelled() && idle:
		s.State, s.EndTime, s.Next = fleetkind.MaintenanceCancelled, timestamppb.New(r.now), nil
	case r.spec.GetCancelled():
		s.State = fleetkind.MaintenanceCancelling
	case invalid != "":
		s.State, s.Reason = fleetkind.MaintenanceFailed, invalid
	case idle && s.GetDone()+s.GetSkipped() == s.GetTotal():
		s.State, s.EndTime = fleetkind.MaintenanceComplete, timestamppb.New(r.now)
	case failed != nil:
		s.State, s.Reason = fleetkind.MaintenanceFailed, fmt.Sprintf("node %s, step %s: %s", failed.GetName(), failed.GetStep(), failed.GetMessage())
	case r.spec.GetPaused():
		s.State = fleetkind.MaintenancePaused
	default:
		s.State, s.Reason = fleetkind.MaintenanceRunning, r.blocked
		if !idle && !slices.ContainsFunc(s.GetActive(), func(n *berthv1.NodeMaintenance) bool { return n.GetStep() != stepWait }) {
			s.Reason = s.GetActive()[0].GetMessage()
		}
	}
}

// cleanup releases the nodes of a deleted maintenance, and purges its jobs.
func (c Config) cleanup(ctx context.Context, stored *berthv1.Resource, spec *berthv1.Maintenance) error {
	r := c.newRun(stored, spec)
	for _, n := range r.status.GetActive() {
		if err := r.abandon(ctx, n); err != nil {
			return err
		}
	}
	for n := range r.view().HeldNodes() { // a restored snapshot or a failed reconciliation may have left others
		if err := r.Ops.Release(ctx, n.GetId(), r.owner); err != nil {
			return err
		}
	}
	for job := range r.view().Jobs("", "") {
		if job.GetOwner() == r.owner && !job.GetPurge() {
			if err := r.stopJob(ctx, job, true); err != nil {
				return err
			}
		}
	}
	return nil
}
