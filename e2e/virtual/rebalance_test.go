package virtual

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/drivers/mock"
	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/fleet/fleetkind"
	"github.com/berthd/berth/internal/testkit/suite"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A policy frees a host for a waiting job by live migration, although the leader crashes during the round.
func TestRebalancingFreesAHost(t *testing.T) {
	for _, delay := range []time.Duration{0, 3 * time.Millisecond, 20 * time.Millisecond, time.Second}[:suite.Size(1, 4)] {
		t.Run(fmt.Sprint("crash after ", delay), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { freeAHost(t, delay) })
		})
	}
}

func freeAHost(t *testing.T, delay time.Duration) {
	c := newClusterOf(t, 3, 2, new(mock.Network).NewHost)
	defer c.close()
	time.Sleep(10 * time.Second) // both agents register
	vm, large := service("vm", 4), service("large", 1)
	need(vm, 700)
	need(large, 3200)
	c.register(vm)
	c.waitConverged(map[string]int{"vm": 4}, 2*time.Minute)
	began := c.startTimes("vm")
	c.register(large)

	set := func(ctx context.Context, conn grpc.ClientConnInterface, req *berthv1.SetResourceRequest) (*berthv1.SetResourceResponse, error) {
		return berthv1.NewResourceServiceClient(conn).SetResource(ctx, req)
	}
	short := durationpb.New(5 * time.Second)
	policy := &berthv1.RebalancePolicy{Goals: []string{berthv1.GoalWaiting}, Cooldown: short, After: short, Interval: short}
	if _, err := call(c, set, &berthv1.SetResourceRequest{Kind: fleetkind.RebalancePolicy.Name, Name: "p", Spec: resource.Encode(policy)}); err != nil {
		t.Fatal(err)
	}
	status := func() *berthv1.RebalanceStatus {
		return fleetkind.RebalanceStatus(c.leader().proc.Store().View().Resource(fleetkind.RebalancePolicy.Ref("", "p")))
	}
	for deadline := time.Now().Add(time.Minute); len(status().GetMoves()) == 0; time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("no round: %v\n%s", status(), c.describe())
		}
	}
	time.Sleep(delay)
	leader := c.leader()
	leader.crash()
	time.Sleep(10 * time.Second)
	leader.start()

	c.waitConverged(map[string]int{"vm": 4, "large": 1}, 5*time.Minute)
	time.Sleep(time.Minute)
	s := status()
	if len(s.GetMoves()) != 1 || s.GetBudgetUsed() != 1 || s.GetMoves()[0].GetState() != berthv1.RebalanceMove_done || !s.GetMoves()[0].GetMove().GetLive() {
		t.Errorf("status: %v\n%s", s, c.describe())
	}
	if now := c.startTimes("vm"); now != began {
		t.Errorf("start times changed from %s to %s", began, now)
	}
	for n := range c.leader().proc.Store().View().Nodes("") {
		if n.GetHold() != nil || n.GetEligibility() != berthv1.Node_eligible {
			t.Errorf("%s has the hold %v and is %s", n.GetName(), n.GetHold(), n.GetEligibility())
		}
	}
}
