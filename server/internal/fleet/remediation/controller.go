package remediation

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/berthd/berth/internal/fleet/fleetkind"
	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/fleet/upgradecheck"
)

const (
	// spacing limits how often Decide runs, and tick is the interval during an incident.
	spacing = 250 * time.Millisecond
	tick    = time.Second
	// deliveryWorkers is the number of requests in flight, and deliveryRetry the delay between attempts.
	deliveryWorkers = 8
	deliveryRetry   = 5 * time.Second
	// storageRetry is the delay between questions to Ceph.
	storageRetry = 10 * time.Second
)

// Machines restarts and reinstalls the machines that agents run on.
type Machines interface {
	RepairHost(ctx context.Context, host *berthv1.Node, reinstall bool, reason string) error
}

// Controller applies the results of Decide on the leader.
type Controller struct {
	Records  *Records
	Machines Machines
	Decrypt  func(*state.View, *berthv1.Variable) (*berthv1.Variable, error)
	// Raft returns the servers and their replication progress.
	Raft func(context.Context) (*berthv1.GetRaftResponse, error)
	// HostRisk returns why storage or tenant networks cannot spare a node's host now, or "".
	HostRisk func(context.Context, *berthv1.Node) string
	// Check starts a cluster check of a node, unless it exists.
	Check func(ctx context.Context, name, node string) (*berthv1.ClusterCheckStatus, error)
	Log   *slog.Logger

	latest atomic.Pointer[Decision] // nil on followers
}

// term is a Controller during one term of leadership.
type term struct {
	*Controller
	since      time.Time
	census     census
	deliveries *controller.Controller[uint32]
	queued     []uint32
	// hostRisks holds the latest answer of HostRisk that keeps a step from being sent, by the incident's ID.
	hostRisks sync.Map
}

// Run records incidents and repairs nodes until ctx is cancelled. Only the leader calls it.
func (c *Controller) Run(ctx context.Context) {
	defer c.latest.Store(nil)
	t, store := &term{Controller: c, since: time.Now()}, c.Records.Ops.Store
	t.deliveries = &controller.Controller[uint32]{Name: "repair-steps", Log: c.Log, Workers: deliveryWorkers, Reconcile: t.deliver}
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { t.deliveries.Run(ctx) })
	(&controller.Controller[struct{}]{
		Name: "incidents", Log: c.Log, Reconcile: t.reconcile, MaxBackoff: 5 * time.Second,
		Sources: []controller.Source[struct{}]{controllers.Feed[struct{}]{
			Store: store, Tables: []state.Table{state.TableNodes, state.TableResources},
			All: func(_ *state.View, add func(struct{})) { add(struct{}{}) },
			Changed: func(change *state.Change, add func(struct{})) {
				if relevant(change.Item()) || relevant(change.Before()) {
					add(struct{}{})
				}
			},
		}.Run},
	}).Run(ctx)
}

// relevant reports whether an item can affect an incident.
func relevant(item any) bool {
	switch x := item.(type) {
	case *berthv1.Node:
		return suspect(x)
	case *berthv1.Resource:
		return x.GetKind() == Kind || x.GetKind() == fleetkind.Remediation.Name
	}
	return false
}

// input returns the current state as the input of Decide.
func (t *term) input(ctx context.Context) (Input, *state.View, error) {
	in, view := t.census.read(t.Records)
	in.Now, in.LeaderSince = time.Now(), t.since
	in.Allocs = func(nodeID string) (n int) {
		for a := range view.AllocRowsByNode(nodeID) {
			if !a.Terminal() {
				n++
			}
		}
		return n
	}
	in.Report = func(name string) *berthv1.ClusterCheckStatus {
		return fleetkind.CheckStatus(view.Resource(fleetkind.ClusterCheck.Ref("", name)))
	}
	in.HostRisks = map[uint32]string{}
	for id, why := range t.hostRisks.Range {
		in.HostRisks[id.(uint32)] = why.(string)
	}
	raft, err := t.Raft(ctx)
	in.Voters = upgradecheck.VotersOf(raft)
	return in, view, err
}

func (t *term) reconcile(ctx context.Context, _ struct{}) (time.Duration, error) {
	in, _, err := t.input(ctx)
	if err != nil {
		return 0, err
	}
	active := slices.ContainsFunc(in.Incidents, func(i *berthv1.Incident) bool { return !i.Ended() })
	d := Decide(in)
	t.latest.Store(&d)
	err = t.apply(ctx, d)
	var queued []uint32
	for _, incident := range d.Deliver {
		if queued = append(queued, incident.GetId()); !slices.Contains(t.queued, incident.GetId()) { // Add would cut a retry's delay short
			t.deliveries.Add(incident.GetId())
		}
	}
	t.queued = queued
	delay.Sleep(ctx, spacing)
	if active {
		return tick, err
	}
	return 0, err
}

// apply commits a decision. It ignores conflicts, because the next round sees their cause.
func (t *term) apply(ctx context.Context, d Decision) error {
	var errs []error
	check := func(err error) bool {
		if err != nil && !problem.Is(err, problem.Conflict) && !problem.Is(err, problem.Exhausted) && !problem.Is(err, problem.NotFound) {
			errs = append(errs, err)
		}
		return err == nil
	}
	ops := t.Records.Ops
	for _, h := range d.Holds {
		switch h.Action {
		case berthv1.HoldChange_acquire:
			check(ops.Acquire(ctx, h.NodeID, h.Owner, h.Budget, true))
		case berthv1.HoldChange_keep:
			check(ops.Drain(ctx, h.NodeID, h.Owner, h.Drain))
		case berthv1.HoldChange_park:
			check(ops.Park(ctx, h.NodeID, h.Owner))
		case berthv1.HoldChange_await_successor:
			check(ops.AwaitSuccessor(ctx, h.NodeID, h.Owner))
		case berthv1.HoldChange_release:
			check(ops.Release(ctx, h.NodeID, h.Owner))
		}
	}
	for _, in := range d.Write {
		if !check(t.Records.write(ctx, in)) {
			continue
		}
		if e := in.GetTimeline()[len(in.GetTimeline())-1]; in.GetModifyRevision() == 0 || in.Ended() {
			t.Log.Info("incident "+in.GetState().String(), "incident", in.GetId(), "node", in.GetNodeName(), "message", e.GetMessage())
		}
		if in.Ended() {
			check(ops.Release(ctx, in.GetNodeId(), Owner(in)))
		}
	}
	for _, request := range d.Checks {
		_, err := t.Check(ctx, request.Name, request.Node)
		check(err)
	}
	for _, in := range d.Delete {
		check(t.Records.delete(ctx, in))
	}
	return errors.Join(errs...)
}

// due returns an incident if the request of its running step must be sent now, or else nil. It also
// returns the state that it has read.
func (t *term) due(ctx context.Context, id uint32) (*berthv1.Incident, *state.View, error) {
	input, view, err := t.input(ctx)
	if err != nil {
		return nil, view, err
	}
	for _, in := range Decide(input).Deliver {
		if in.GetId() == id {
			return in, view, nil
		}
	}
	return nil, view, nil
}

// storageAllows asks whether the host may go down, and records a refusal. It also reports false for the first consent
// after a refusal, so that the step's timeout can start again.
func (t *term) storageAllows(ctx context.Context, view *state.View, in *berthv1.Incident) bool {
	if why := t.HostRisk(ctx, view.Node(in.GetNodeId())); why != "" {
		t.hostRisks.Store(in.GetId(), why)
		return false
	}
	_, waited := t.hostRisks.LoadAndDelete(in.GetId())
	return !waited
}

// deliver sends the request of an incident's running step, and records the result.
func (t *term) deliver(ctx context.Context, id uint32) (time.Duration, error) {
	in, view, err := t.due(ctx, id) // a retry must not act on a decision that is no longer true
	if number := len(in.GetSteps()); in != nil && takesHostDown(lastStep(in).GetStep().GetAction()) {
		if !t.storageAllows(ctx, view, in) {
			return storageRetry, nil
		}
		if in, view, err = t.due(ctx, id); len(in.GetSteps()) != number { // the answer may have taken a while
			in = nil
		}
	}
	if err != nil {
		return 0, err
	}
	if in == nil {
		if in, err := Find(view, id); err != nil || in.Ended() || lastStep(in).GetDelivered() || lastStep(in).GetFinishTime() != nil {
			t.hostRisks.Delete(id)
			return 0, nil
		}
		return tick, nil
	}
	number := len(in.GetSteps())
	failure := t.send(ctx, view, in, fmt.Sprintf("%s/incident/%d/step/%d", view.ClusterID(), id, number))
	if ctx.Err() != nil {
		return 0, nil
	}
	return deliveryRetry, t.Records.update(ctx, id, func(in *berthv1.Incident) { recordDelivery(in, number, time.Now(), failure) })
}
