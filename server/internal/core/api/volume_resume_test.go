package api

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// volumeAgent is the agent of node n1, which can be lost or refuse orders.
type volumeAgent struct {
	c *cluster

	mu           sync.Mutex
	lost, refuse bool
	orders       []string
}

func (a *volumeAgent) set(lost, refuse bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.lost, a.refuse = lost, refuse
}

func (a *volumeAgent) report(volumes ...*berthv1.Volume) {
	a.c.write(func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_NodeRegistered{NodeRegistered: &berthv1.NodeRegistered{Node: &berthv1.Node{
			Id: "n1", Name: "n1", FeatureLevel: berthv1.FeatureLevel(), Volumes: volumes,
			Hardware: &berthv1.Hardware{Cells: []*berthv1.Cell{{Cores: []string{"0"}, MemoryMib: 1024}}},
		}}}
	})
}

func (a *volumeAgent) open(_ string, order *berthv1.StreamOrder) (Stream, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	switch q := order.GetCreateVolume(); {
	case a.lost:
		return nil, problem.New(problem.Unavailable, "", "no session")
	case a.refuse:
		return newFakeAgent(&berthv1.StreamFrame{Body: &berthv1.StreamFrame_Problem{Problem: problem.New(problem.Exhausted, "", "disk full").Proto()}}), nil
	case q != nil:
		a.orders = append(a.orders, "create "+q.GetOwner()+" "+q.GetMode())
		a.report(&berthv1.Volume{Namespace: q.GetNamespace(), Name: q.GetName(), Type: berthv1.VolumeNamed})
	default:
		a.orders = append(a.orders, "delete")
		a.report()
	}
	return newFakeAgent(&berthv1.StreamFrame{Body: &berthv1.StreamFrame_Done{Done: true}}), nil
}

func TestInterruptedVolumeCommandsFinish(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2)
		agent := &volumeAgent{c: c}
		c.members[0].agent, c.members[1].agent = agent.open, agent.open
		c.write(func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_FeatureLevelRaised{FeatureLevelRaised: &berthv1.FeatureLevelRaised{Level: berthv1.FeatureLevel()}}
		})
		leader := c.members[0]
		create := func() error {
			_, err := leader.api.features.Storage.VolumeServer().CreateVolume(t.Context(), &berthv1.CreateVolumeRequest{Name: "data", Owner: "9:9", Mode: "0750"})
			return err
		}
		remove := func() error {
			_, err := leader.api.features.Storage.VolumeServer().DeleteVolume(t.Context(), &berthv1.DeleteVolumeRequest{Name: "data"})
			return err
		}
		want := func(err error, fails bool, want string) {
			t.Helper()
			time.Sleep(time.Minute)
			status := "absent"
			if v := leader.store.View().Volume("default", "data", "n1"); v != nil {
				status = fmt.Sprint(v.GetStatus(), " ", v.GetIntent() != nil)
			}
			agent.mu.Lock()
			defer agent.mu.Unlock()
			if got := fmt.Sprint(status, " ", agent.orders); got != want || fails != (err != nil) {
				t.Fatalf("got %q and error %v, want %q", got, err, want)
			}
			agent.orders = nil
		}
		agent.report()
		agent.set(true, false)
		want(create(), true, "creating true []")
		leader = c.members[1]
		c.elect(leader)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go leader.api.LeaderLoops()["volumes"](ctx)
		agent.set(false, false)
		want(nil, false, "ready false [create 9:9 0750]")

		agent.set(true, false)
		want(remove(), true, "deleting true []")
		agent.set(false, true)
		want(nil, false, "ready false []")
		agent.set(true, false)
		want(remove(), true, "deleting true []")
		agent.set(false, false)
		want(nil, false, "absent [delete]")

		want(create(), false, "ready false [create 9:9 0750]") // an uninterrupted order is sent once
		want(remove(), false, "absent [delete]")
		agent.set(false, true)
		want(create(), true, "absent []")
	})
}
