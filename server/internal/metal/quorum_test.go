package metal

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// withServers puts a working server on host-m0. The result is set while one of the other two is missing.
func (f *fixture) withServers() *atomic.Bool {
	missing := new(atomic.Bool)
	f.stop()
	f.apply(&berthv1.LogEntry{Fact: &berthv1.LogEntry_FeatureLevelRaised{FeatureLevelRaised: &berthv1.FeatureLevelRaised{Level: berthv1.FeatureLevel()}}})
	f.cfg.Raft = func(context.Context) (*berthv1.GetRaftResponse, error) {
		up := func(name string) *berthv1.RaftPeer {
			return &berthv1.RaftPeer{Name: name, Voter: true, Alive: true, LastContact: durationpb.New(0)}
		}
		if missing.Load() {
			return &berthv1.GetRaftResponse{Peers: []*berthv1.RaftPeer{up("host-m0"), up("s2")}, Absent: []*berthv1.RaftPeer{{Name: "s3", Voter: true}}}, nil
		}
		return &berthv1.GetRaftResponse{Peers: []*berthv1.RaftPeer{up("host-m0"), up("s2"), up("s3")}}, nil
	}
	f.lead()
	return missing
}

func (c *testConductor) askForPowerOff() error {
	return c.send(c.order("m0"), &berthv1.ReportMachineRequest{Progress: &berthv1.MachineProgress{Step: "power off"}})
}

func TestFencingKeepsTheQuorum(t *testing.T) {
	inBubble(t, func(f *fixture) {
		missing := f.withServers()
		c := f.conductor("c1", "")
		hosts := f.hosts(c, 4)
		missing.Store(true)
		f.setStatus(berthv1.Node_down, hosts[0])
		f.sleep(3 * time.Minute)
		f.equal(c.work(), "")
		f.contains(f.machine("m0").GetFenceBlocked(), "berth server forget s3")

		// The operation starts, and its retry is held back.
		missing.Store(false)
		f.sleep(5 * time.Second)
		f.must(c.askForPowerOff())
		missing.Store(true)
		f.contains(c.askForPowerOff(), "the quorum needs the server on host-m0")
		f.sleep(5 * time.Second)
		f.contains(f.machine("m0").GetFenceBlocked(), "berth server forget s3")

		f.setStatus(berthv1.Node_ready, hosts[0])
		f.sleep(5 * time.Second)
		missing.Store(false)
		f.equal(c.work(), "")
	})
}

func TestPowerCycleKeepsTheQuorum(t *testing.T) {
	inBubble(t, func(f *fixture) {
		missing := f.withServers()
		c := f.conductor("c1", "")
		host := f.hosts(c, 4)[0]
		hold := func(action berthv1.HoldChange_Action) {
			f.apply(&berthv1.LogEntry{Fact: &berthv1.LogEntry_NodesChanged{NodesChanged: &berthv1.NodesChanged{
				NodeIds: []string{host}, Hold: &berthv1.HoldChange{Owner: "incident/1", Action: action},
			}}})
		}
		heldBack := func(reason string) {
			f.must(f.RepairHost(t.Context(), f.store.View().Node(host), false, reason))
			missing.Store(true)
			f.sleep(5 * time.Second)
			f.contains(c.askForPowerOff(), "berth server forget s3")
		}
		hold(berthv1.HoldChange_acquire)
		heldBack("step 1")
		missing.Store(false)
		f.equal(c.work(), "m0 boot")

		heldBack("step 2")
		hold(berthv1.HoldChange_release)
		f.sleep(5 * time.Second)
		missing.Store(false)
		f.equal(c.work(), "")
	})
}
