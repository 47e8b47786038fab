package power

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/fleet/fleetkind"
	"github.com/berthd/berth/internal/storage/storagekind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/fleet/capacity"
)

// site is an empty host h1 on the machine m1, which a test changes before it is stored.
type site struct {
	host     *berthv1.Node
	machine  *berthv1.Machine
	raft     *berthv1.GetRaftResponse
	raftErr  error
	gateways map[string]bool
	sources  []feature.LossSource
	tx       *state.Tx
}

func (s *site) addServer(p *berthv1.RaftPeer) { s.raft.Peers = append(s.raft.Peers, p) }

func (s *site) addCephHost() {
	status := &berthv1.CephStatus{Hosts: []*berthv1.CephHostStatus{{Name: "h1", NodeId: "n1"}}}
	s.tx.PutResource(&berthv1.Resource{
		Kind: storagekind.Ceph.Name, Name: storagekind.Ceph.FixedName, Spec: resource.Encode(&berthv1.Ceph{}), Status: &berthv1.ResourceStatus{Details: resource.Encode(status)},
	})
}

func roundOf(ctx context.Context, change func(*site)) *round {
	s := &site{
		host: &berthv1.Node{Id: "n1", Name: "h1", Address: "192.0.2.1", Status: berthv1.Node_ready, Attributes: map[string]string{serialAttribute: "A1"}},
		machine: &berthv1.Machine{
			Id: "m1", Name: "m1", Phase: berthv1.Machine_adopted, Spec: &berthv1.MachineSpec{HostNode: "h1"}, Conductor: &berthv1.MachineLease{NodeId: "c1"},
		},
		raft: &berthv1.GetRaftResponse{Peers: []*berthv1.RaftPeer{{Id: "s1", Name: "s1", Address: "192.0.2.9:7462", Voter: true, Leader: true}}},
	}
	store := state.New()
	store.Update(1, time.Now(), func(tx *state.Tx) {
		s.tx = tx
		change(s)
		tx.PutNode(s.host)
		tx.PutMachine(s.machine)
		tx.PutResource(&berthv1.Resource{Kind: fleetkind.NodePool.Name, Name: "default", Spec: resource.Encode(&berthv1.NodePoolPolicy{Power: &berthv1.PoolPowerPolicy{}})})
	})
	service := &Service{Host: &feature.Host{Backend: &rpc.Backend{Store: store}}, Gateways: func(*state.View) map[string]bool { return s.gateways }}
	r := service.newRound(ctx, "default", &memory{})
	r.raft = func() (*berthv1.GetRaftResponse, error) { return s.raft, s.raftErr }
	r.losses = func() *capacity.Simulation { return capacity.NewSimulation(r.view, r.now, s.raft, s.sources) }
	r.requests = r.findRequests()
	return r
}

func TestHostsThatStayOn(t *testing.T) {
	fileServer := feature.LossSource{Prepare: func(*state.View) func(*feature.Loss) {
		return func(l *feature.Loss) { l.Add(&berthv1.FailureImpact{Summary: "storage pool nfs stops"}) }
	}}
	for name, tc := range map[string]struct {
		change func(*site)
		want   string
	}{
		"a spare host":                {func(*site) {}, ""},
		"a voter, by name":            {func(s *site) { s.addServer(&berthv1.RaftPeer{Id: "s2", Name: "h1", Voter: true, Alive: true}) }, "runs a server"},
		"a voter, by address":         {func(s *site) { s.raft.Peers[0].Address = "192.0.2.1:7462" }, "runs a server"},
		"a voter that restarts":       {func(s *site) { s.addServer(&berthv1.RaftPeer{Id: "s2", Name: "h1", Voter: true}) }, "runs a server"},
		"a server that does not vote": {func(s *site) { s.addServer(&berthv1.RaftPeer{Id: "s2", Name: "h1", Alive: true}) }, "runs a server"},
		"an absent server":            {func(s *site) { s.raft.Absent = []*berthv1.RaftPeer{{Id: "s2", Name: "h1", Voter: true}} }, "runs a server"},
		"unknown servers":             {func(s *site) { s.raftErr = errors.New("no leader") }, "unknown"},
		"a Ceph host":                 {(*site).addCephHost, "Ceph host"},
		"a file server":               {func(s *site) { s.sources = []feature.LossSource{fileServer} }, "storage pool nfs stops"},
		"a gateway":                   {func(s *site) { s.gateways = map[string]bool{"n1": true} }, "gateway of a router"},
		"a conductor":                 {func(s *site) { s.machine.Conductor.NodeId = "n1" }, "conductor"},
		"a fault":                     {func(s *site) { s.host.Conditions = []*berthv1.NodeCondition{{Type: "gpu", StopsPlacement: true}} }, "condition gpu"},
		"a namesake":                  {func(s *site) { s.tx.PutNode(&berthv1.Node{Id: "n2", Name: "h1", Status: berthv1.Node_ready}) }, "have its name"},
		"its predecessor":             {func(s *site) { s.tx.PutNode(&berthv1.Node{Id: "n0", Name: "h1", Status: berthv1.Node_down}) }, ""},
		"the same serial number":      {func(s *site) { s.machine.Inventory = &berthv1.MachineInventory{Serial: "A1"} }, ""},
		"another serial number":       {func(s *site) { s.machine.Inventory = &berthv1.MachineInventory{Serial: "B2"} }, "another serial number"},
		"a reinstalled machine":       {func(s *site) { s.machine.Installation = &berthv1.MachineInstallation{NodeName: "h7"} }, "installed as h7"},
	} {
		t.Run(name, func(t *testing.T) {
			r := roundOf(t.Context(), tc.change)
			if got := r.obstacle(r.view.Node("n1")); !strings.Contains(got, tc.want) || tc.want == "" && got != "" {
				t.Errorf("got %q, want %q", got, tc.want)
			}
		})
	}
}

// Garbage collection removes the node of a host that has been down for long, but its OSDs may still be needed.
func TestCollectedCephHostIsNotErased(t *testing.T) {
	r := roundOf(t.Context(), func(s *site) {
		s.addCephHost()
		s.host.Id, s.host.Name = "n2", "h2"
	})
	loan := &berthv1.MachineLoan{Id: "loan", MachineId: "m1", MachineName: "h1", NodeId: "n1", Phase: berthv1.MachineLoan_joined}
	r.record.Loans = []*berthv1.MachineLoan{loan}
	if err := r.advanceLoan(t.Context(), loan); err != nil || loan.GetPhase() != berthv1.MachineLoan_joined {
		t.Errorf("the loan is %s: %v", loan.GetPhase(), err)
	}
}
