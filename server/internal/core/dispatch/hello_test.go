package dispatch

import (
	"testing"
	"testing/synctest"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestOldAgentKeepsAGangWithoutATunnel(t *testing.T) {
	for name, c := range map[string]struct {
		port              string
		confined, refused bool
	}{
		"placed by the last release": {port: berthv1.RendezvousPort},
		"with a tunnel":              {port: berthv1.TunnelPort, refused: true},
		"with enforce_egress":        {port: berthv1.RendezvousPort, confined: true, refused: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			w, _ := newWorld(t)
			old := testNode("n1")
			old.FeatureLevel = state.MinFeatureLevel
			first := w.dial("s1", old)
			first.assignments()
			first.cancel()
			job := &berthv1.Job{Name: "train", Namespace: "default", Version: 1, Gang: true, Groups: []*berthv1.Group{{
				Name: "g", Network: &berthv1.Network{Mode: berthv1.NetworkBridge}, EnforceEgress: c.confined, Tasks: []*berthv1.Task{{Name: "t", Driver: "container"}},
			}}}
			alloc := &berthv1.Alloc{Id: allocID(1), Namespace: "default", Job: "train", JobVersion: 1, Group: "g", NodeId: "n1",
				Assignment: &berthv1.Assignment{Ports: []*berthv1.PortGrant{{Name: c.port, Port: 25000}}}}
			w.propose(func(e *berthv1.LogEntry) {
				e.Fact = &berthv1.LogEntry_JobRegistered{JobRegistered: &berthv1.JobRegistered{Job: job}}
			})
			w.propose(func(e *berthv1.LogEntry) {
				e.Fact = &berthv1.LogEntry_Plan{Plan: &berthv1.Plan{Placements: []*berthv1.Alloc{alloc}}}
			})
			_, err := w.dial("s1", old).stream.Recv()
			if (err != nil) != c.refused || err != nil && !problem.Is(problem.From(err), problem.Unsupported) {
				t.Errorf("%s: got %v", name, err)
			}
		})
	}
}
