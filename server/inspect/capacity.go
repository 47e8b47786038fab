package inspect

import (
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/plan"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/features"
	"github.com/berthd/berth/server/internal/fleet/capacity"
)

// The types of the failure check. Packages capacity and plan describe them.
type (
	// Simulation is a private copy of a cluster.
	Simulation = capacity.Simulation
	// Hypothesis is a change to a Simulation.
	Hypothesis = plan.Hypothesis
	// NewNodes are the copies of a node that a Hypothesis adds.
	NewNodes = plan.NewNodes
)

// Simulate returns the simulation that the leader would use for a state. raft may be nil.
func Simulate(view *View, now time.Time, raft *berthv1.GetRaftResponse) *Simulation {
	return capacity.NewSimulation(view, now, raft, features.Losses)
}

// Roster returns the servers that a state lists, as if all were available. A state lists no server while it has only one.
func Roster(store *Store) *berthv1.GetRaftResponse {
	raft := &berthv1.GetRaftResponse{}
	for _, s := range store.ServerRoster().GetServers() {
		raft.Peers = append(raft.Peers, &berthv1.RaftPeer{Id: s.GetId(), Name: s.GetName(), Address: s.GetAddress(), Voter: true, Alive: true})
	}
	return raft
}

// FindNode returns the node with a name, an ID or a unique prefix of an ID.
func FindNode(view *View, nameOrID string) (*berthv1.Node, error) {
	return rpc.FindNode(view, nameOrID)
}
