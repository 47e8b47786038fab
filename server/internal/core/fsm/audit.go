package fsm

import (
	"fmt"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/scheduler/topology"
	"github.com/berthd/berth/server/internal/core/state"
)

// Audit recomputes every node's usage from the allocations and returns an error for each
// conflicting grant. There are none unless an inventory has shrunk. Tests and benchmarks use it.
func Audit(view *state.View) []error {
	var errs []error
	var grant topology.Grant
	for node := range view.Nodes("") {
		usage, err := healthyUsage(node)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		for alloc := range view.AllocRowsByNode(node.GetId()) {
			if !alloc.HoldsGrant() {
				continue
			}
			if err = scheduler.GrantInto(&grant, alloc.Assignment()); err == nil {
				err = usage.Add(&grant)
			}
			if err != nil {
				errs = append(errs, fmt.Errorf("revision %d: node %s: allocation %s of %s: %w",
					view.Revision(), node.GetName(), alloc.ID(), alloc.Job(), err))
			}
		}
	}
	return errs
}

// healthyUsage returns an empty usage with all devices healthy, because a grant remains valid
// after its device fails.
func healthyUsage(node *berthv1.Node) (*topology.Usage, error) {
	hardware, err := scheduler.MachineOf(node)
	if err != nil {
		return nil, err
	}
	for i := range hardware.Devices {
		hardware.Devices[i].Healthy = true
	}
	return topology.NewUsage(hardware), nil
}
