package dispatch

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

const (
	// maxDrainOrders limits the unanswered orders to one node, so that a mass stop cannot fill its outbox.
	maxDrainOrders = 64
	drainRetry     = 500 * time.Millisecond
	// settleDelay is the time that OVN, an announcement, sidecars or gateways get to stop sending to an unready instance.
	// None confirms: a dead node would never do so. settleTimeout includes the agent's report.
	settleDelay, settleTimeout = 2 * time.Second, 5 * time.Second
	// meshDrain is the default time for the calls to an autoscaled instance to finish.
	meshDrain = 30 * time.Second
	// meshCallers stands for the sidecars in a drainPlan's resources.
	meshCallers = "callers in the mesh"
)

// frontends are the kinds of resources that lead to service instances, by name.
var frontends = sync.OnceValue(func() map[string]*resource.Frontend {
	all := map[string]*resource.Frontend{}
	for _, kind := range resource.Kinds() {
		if info := kind.About(); info.Frontend != nil {
			all[info.Name] = info.Frontend
		}
	}
	return all
})

func changesBalancers(c *state.Change) bool {
	if c.Table != state.TableResources {
		return false
	}
	kind, _, _ := strings.Cut(c.Key(), "/")
	before, _ := c.Before().(*berthv1.Resource)
	after, _ := c.Item().(*berthv1.Resource)
	return frontends()[kind] != nil && (c.Kind == state.Created || c.Kind == state.Deleted || before.GetSpecRevision() != after.GetSpecRevision())
}

func (d *Dispatcher) updateBalancing() {
	view, found := d.cfg.Store.View(), false
	for kind := range frontends() {
		for range view.Resources(kind, "") {
			found = true
			break
		}
	}
	d.balancing.Store(found)
	d.updateRouted(view)
}

// drainPlan is what an allocation waits for before it stops.
type drainPlan struct {
	resources []string
	nodes     []string
	timeout   time.Duration
	// settle is set if an address leads to the allocation itself.
	settle bool
	// minTimeout is the group's own timeout for load balancers, and inbound the one for its sidecar. Both may be 0.
	minTimeout, inbound time.Duration
}

func planDrain(view *state.View, row *state.AllocRow) (p drainPlan) {
	namespace, services := row.Namespace(), map[string]bool{}
	owner := view.Job(namespace, row.Job()).GetOwner()
	ownerKind, _, _ := strings.Cut(owner, "/")
	isReplica := frontends()[ownerKind] != nil && frontends()[ownerKind].DrainTimeout != nil
	kinds := slices.Sorted(maps.Keys(frontends()))
	for i := range view.ServicesOfAlloc(row.ID().String()) {
		services[i.GetService()] = true
		if !slices.Contains(p.resources, meshCallers) && isMeshed(view, i) {
			p.settleFor(meshCallers)
		}
		for _, kind := range kinds {
			ref := &berthv1.ResourceRef{Kind: kind, Namespace: namespace, Name: i.GetService()}
			if reaches := frontends()[kind].Reaches; reaches != nil && reaches(i, isReplica) && view.Resource(ref) != nil {
				p.settleFor(kind + "/" + i.GetService())
			}
		}
	}
	if isReplica && row.Wanted() { // it restarts in place; a replica that stops has a shutdown_delay
		p.settleFor(owner)
	}
	for _, kind := range kinds {
		drainTimeout := frontends()[kind].DrainTimeout
		if drainTimeout == nil || len(services) == 0 {
			continue
		}
		for r := range view.Resources(kind, namespace) {
			if timeout, nodes := drainTimeout(r, services), r.GetStatus().GetNodeIds(); timeout > 0 && len(nodes) > 0 {
				p.resources, p.nodes, p.timeout = append(p.resources, r.AsOwner()), append(p.nodes, nodes...), max(p.timeout, timeout)
			}
		}
	}
	slices.Sort(p.nodes)
	p.nodes = slices.Compact(p.nodes)
	p.extendFor(view.JobVersion(namespace, row.Job(), row.JobVersion()).GroupNamed(row.Group()))
	return p
}

// extendFor applies a group's scaling block.
func (p *drainPlan) extendFor(g *berthv1.Group) {
	if p.minTimeout = g.GetScaling().MinDrain(); len(p.nodes) > 0 {
		p.timeout = max(p.timeout, p.minTimeout)
	}
	if slices.Contains(p.resources, meshCallers) && (g.Autoscaled() || p.minTimeout > 0) {
		p.inbound = cmp.Or(p.minTimeout, meshDrain)
		p.timeout = max(p.timeout, settleTimeout+p.inbound)
	}
}

// settleFor adds a sender that does not confirm.
func (p *drainPlan) settleFor(sender string) {
	p.resources, p.timeout, p.settle = append(p.resources, sender), max(p.timeout, settleTimeout), true
}

// DrainAlloc implements berthv1.AgentServiceServer.
func (d *Dispatcher) DrainAlloc(req *berthv1.DrainAllocRequest, to grpc.ServerStreamingServer[berthv1.DrainAllocResponse]) error {
	if err := checkNode(to.Context(), req.GetNodeId()); err != nil {
		return problem.Wire(err)
	}
	view := d.cfg.Store.View()
	row := view.AllocRow(req.GetAllocId())
	if !row.Exists() || row.NodeID() != req.GetNodeId() {
		return problem.Wire(problem.New(problem.Denied, "alloc_id", "the allocation does not belong to this node"))
	}
	plan := planDrain(view, &row)
	if len(plan.resources) == 0 {
		return nil
	}
	if err := to.Send(&berthv1.DrainAllocResponse{Resources: plan.resources, Timeout: durationpb.New(plan.timeout)}); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(to.Context(), plan.timeout)
	defer cancel()
	var wg sync.WaitGroup
	order := func(timeout time.Duration, inbound bool) *berthv1.DrainAllocRequest {
		return &berthv1.DrainAllocRequest{NodeId: req.GetNodeId(), AllocId: req.GetAllocId(), MinTimeout: durationpb.New(timeout), Inbound: inbound}
	}
	unconfirmed := make([]string, len(plan.nodes))
	for i, id := range plan.nodes {
		wg.Go(func() {
			if !d.drainOn(ctx, id, order(plan.minTimeout, false)) {
				unconfirmed[i] = view.Node(id).GetName()
			}
		})
	}
	if plan.settle {
		d.awaitUnready(ctx, req.GetAllocId())
		delay.Sleep(ctx, settleDelay)
	}
	if plan.inbound > 0 {
		d.drainOn(ctx, req.GetNodeId(), order(plan.inbound, true))
	}
	wg.Wait()
	return to.Send(&berthv1.DrainAllocResponse{Done: true, UnconfirmedNodes: slices.DeleteFunc(unconfirmed, func(name string) bool { return name == "" })})
}

// awaitUnready waits until none of an allocation's instances is ready.
func (d *Dispatcher) awaitUnready(ctx context.Context, allocID string) {
	for ctx.Err() == nil && slices.ContainsFunc(slices.Collect(d.cfg.Store.View().ServicesOfAlloc(allocID)), (*berthv1.ServiceInstance).GetReady) {
		delay.Sleep(ctx, drainRetry/5)
	}
}

// drainOn reports whether a node's replicas have released an allocation. HAProxy outlives its agent, so
// drainOn retries until the node is down.
func (d *Dispatcher) drainOn(ctx context.Context, nodeID string, req *berthv1.DrainAllocRequest) bool {
	for ctx.Err() == nil && !d.isDown(nodeID) {
		attempt, cancel := context.WithCancel(ctx)
		var wg sync.WaitGroup
		wg.Go(func() { // a partitioned node's stream does not fail
			for delay.Sleep(attempt, drainRetry); attempt.Err() == nil && !d.isDown(nodeID); {
				delay.Sleep(attempt, drainRetry)
			}
			cancel()
		})
		err := d.orderDrain(attempt, nodeID, req)
		cancel()
		if wg.Wait(); err == nil {
			return true
		}
		delay.Sleep(ctx, drainRetry)
	}
	return false
}

func (d *Dispatcher) isDown(nodeID string) bool {
	node := d.cfg.Store.NodesOf([]string{nodeID})[0]
	return node == nil || node.GetStatus() == berthv1.Node_down || node.GetStatus() == berthv1.Node_asleep
}

func (d *Dispatcher) orderDrain(ctx context.Context, nodeID string, req *berthv1.DrainAllocRequest) error {
	stored, _ := d.drainSlots.LoadOrStore(nodeID, make(chan struct{}, maxDrainOrders))
	slots := stored.(chan struct{})
	select {
	case slots <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	// Opening a relayed stream does not wait for the agent, so the slot is held for a while in any case.
	release := sync.OnceFunc(func() { <-slots })
	defer release()
	stream, err := d.Open(ctx, nodeID, &berthv1.StreamOrder{Order: &berthv1.StreamOrder_Drain{Drain: req}})
	if err != nil {
		return err
	}
	defer stream.Close()
	defer time.AfterFunc(drainRetry, release).Stop()
	defer context.AfterFunc(ctx, func() { _ = stream.Close() })()
	frame, err := stream.Recv()
	if err == nil && !frame.GetDone() {
		return problem.New(problem.Unavailable, "", "%s", frame.GetProblem().GetReason())
	}
	return err
}
