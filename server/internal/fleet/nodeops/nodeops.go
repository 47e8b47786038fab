// Package nodeops is how the leader's automation acts on a node. Remediation, maintenance and
// rebalancing first acquire the node's hold. The FSM admits one owner per node and counts all holds
// against the budgets, so they neither fight over a node nor exceed a budget together.
//
// Every method is idempotent, so a controller can repeat a call after a leader change.
package nodeops

import (
	"context"
	"errors"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/state"
)

// ErrNoReply reports that an agent received an order, but the stream broke before its reply.
var ErrNoReply = errors.New("the agent did not report the result")

// Ops acts on nodes.
type Ops struct {
	Store   *state.Store
	Propose func(context.Context, *berthv1.LogEntry) (fsm.Result, error)
	// Send sends an order to a node's agent and waits for the result. It may return ErrNoReply.
	Send func(ctx context.Context, nodeID string, order *berthv1.StreamOrder) error
}

// Budget limits the nodes that all owners together hold. 0 is no limit.
type Budget struct{ Nodes, PerRack uint32 }

// Acquire holds a node, and with cordon also makes it ineligible. The error is a Conflict if another
// owner holds the node, and Exhausted if the budget is spent.
func (o Ops) Acquire(ctx context.Context, nodeID, owner string, b Budget, cordon bool) error {
	if hold := o.Store.View().Node(nodeID).GetHold(); hold.GetOwner() == owner && hold.Counts() {
		return nil
	}
	return o.change(ctx, nodeID, nil, &berthv1.HoldChange{
		Owner: owner, Action: berthv1.HoldChange_acquire, MaxNodes: b.Nodes, MaxPerRack: b.PerRack, Cordon: cordon,
	})
}

// Drain starts or replaces the owner's drain. An operator's drain continues unchanged. The drain is
// complete when Node.Drain has a DoneTime.
func (o Ops) Drain(ctx context.Context, nodeID, owner string, drain *berthv1.Drain) error {
	return o.change(ctx, nodeID, drain, &berthv1.HoldChange{Owner: owner})
}

// Park keeps the hold, but stops counting it against budgets. Acquire resumes it.
func (o Ops) Park(ctx context.Context, nodeID, owner string) error {
	if hold := o.Store.View().Node(nodeID).GetHold(); hold.GetOwner() == owner && hold.GetParked() {
		return nil
	}
	return o.change(ctx, nodeID, nil, &berthv1.HoldChange{Owner: owner, Action: berthv1.HoldChange_park})
}

// AwaitSuccessor passes the hold on to the next new node with the same name, which replaces the node.
// The owner calls it before the host is reinstalled.
func (o Ops) AwaitSuccessor(ctx context.Context, nodeID, owner string) error {
	return o.change(ctx, nodeID, nil, &berthv1.HoldChange{Owner: owner, Action: berthv1.HoldChange_await_successor})
}

// SetPower replaces the power state of a node that its pool holds. The first state acquires the hold and starts the
// drain, and the later ones park the hold. The error is a Conflict if the stored state is no longer that of n.
func (o Ops) SetPower(ctx context.Context, n *berthv1.Node, owner string, power *berthv1.HostPower, drain *berthv1.Drain) error {
	change := &berthv1.HoldChange{Owner: owner, Action: berthv1.HoldChange_park, Power: power, PreviousPower: n.GetHold().GetPower()}
	if n.GetHold() == nil {
		change.Action = berthv1.HoldChange_acquire
	}
	return o.change(ctx, n.GetId(), drain, change)
}

// Release undoes the owner's drain and ineligibility, and deletes its hold if it has one.
func (o Ops) Release(ctx context.Context, nodeID, owner string) error {
	if o.Store.View().Node(nodeID).GetHold().GetOwner() != owner {
		return nil
	}
	return o.change(ctx, nodeID, nil, &berthv1.HoldChange{Owner: owner, Action: berthv1.HoldChange_release})
}

func (o Ops) change(ctx context.Context, nodeID string, drain *berthv1.Drain, hold *berthv1.HoldChange) error {
	return controllers.Commit(ctx, o.Propose, func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_NodesChanged{NodesChanged: &berthv1.NodesChanged{NodeIds: []string{nodeID}, Drain: drain, Hold: hold}}
	})
}

// Rebooted reports whether a node is ready in another boot than bootID.
func Rebooted(n *berthv1.Node, bootID string) bool {
	return n.GetStatus() == berthv1.Node_ready && n.GetBootId() != "" && n.GetBootId() != bootID
}

// Reboot ends the boot bootID of a node's host, and reports whether the node is back. The caller
// stores bootID first, and then calls Reboot until it returns true or the caller's timeout expires.
// The agent runs its command once. Only a Permanent error ends the attempt.
func (o Ops) Reboot(ctx context.Context, nodeID, bootID string) (back bool, err error) {
	switch n := o.Store.View().Node(nodeID); {
	case n == nil:
		return false, problem.New(problem.NotFound, "node", "node %s does not exist", nodeID)
	case bootID == "":
		return false, problem.New(problem.Unsupported, "node", "node %s reports no boot ID", n.GetName())
	case Rebooted(n, bootID):
		return true, nil
	case !n.CanReboot():
		return false, problem.New(problem.Unsupported, "node", "node %s has no reboot command", n.GetName()).WithRemedy("set agent.repair.reboot_command")
	}
	return false, o.act(ctx, nodeID, &berthv1.HostAction{Key: "reboot", BootId: bootID, Action: &berthv1.HostAction_Reboot{Reboot: true}})
}

// Restart has a node's agent restart a component, once per key.
func (o Ops) Restart(ctx context.Context, nodeID, bootID, component, key string) error {
	return o.act(ctx, nodeID, &berthv1.HostAction{Key: key, BootId: bootID, Action: &berthv1.HostAction_Restart{Restart: component}})
}

func (o Ops) act(ctx context.Context, nodeID string, action *berthv1.HostAction) error {
	err := o.Send(ctx, nodeID, &berthv1.StreamOrder{Order: &berthv1.StreamOrder_HostAction{HostAction: action}})
	if errors.Is(err, ErrNoReply) { // the command may have stopped the agent
		return nil
	}
	return err
}

// Permanent reports whether repeating the action that returned err is futile.
func Permanent(err error) bool {
	return problem.Is(err, problem.Unsupported) || problem.Is(err, problem.NotFound) || problem.Is(err, problem.Invalid)
}
