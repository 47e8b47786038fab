package server

import (
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// checkAgent returns an error if a node is a machine, which has no agent to open a stream to.
func checkAgent(node *berthv1.Node) error {
	if !node.IsMachine() {
		return nil
	}
	return problem.New(problem.Unsupported, "node", "%s is a bare-metal machine and has no agent", node.GetName()).
		WithRemedy("use berth machine console, power or sensors")
}
