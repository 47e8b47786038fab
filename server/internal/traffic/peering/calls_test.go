package peering

import (
	"context"
	"testing"

	"github.com/berthd/berth/internal/traffic/traffickind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestCalls(t *testing.T) {
	blocked := make(chan struct{})
	a := newCluster(t, "eu", func(m *Manager) {
		m.Handle(func(ctx context.Context, region string, call *berthv1.ReplicationCall) (*berthv1.ReplicationAnswer, error) {
			switch call.GetPair() {
			case "denied":
				return nil, problem.New(problem.Denied, "", "not\nallowed")
			case "slow":
				close(blocked)
				<-ctx.Done()
			}
			return &berthv1.ReplicationAnswer{Reason: region + " " + call.GetPair()}, ctx.Err()
		})
	})
	b := newCluster(t, "us")
	call := func(from *cluster, region, text string) (string, error) {
		answer, err := from.Call(t.Context(), region, &berthv1.ReplicationCall{Pair: text})
		return answer.GetReason(), err
	}
	_, err := call(b, "eu", "early")
	refused(t, err, "not connected")

	connect(a, b)
	slow := make(chan error)
	go func() { _, err := call(b, "eu", "slow"); slow <- err }()
	<-blocked
	if got, err := call(b, "eu", "pool"); got != "us pool" {
		t.Errorf("during a slow call: got %q, %v", got, err)
	}
	_, err = call(b, "eu", "denied")
	refused(t, err, "region eu refuses: not allowed")
	_, err = call(a, "us", "pool")
	refused(t, err, "does not support replication")

	a.delete(traffickind.Peering, "us")
	refused(t, <-slow, "not connected")
}
