package apply_test

import (
	"context"
	"fmt"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// withNode adds the node n1, which has a disk for volumes and no drivers. It confirms every order.
func (c *cluster) withNode() *cluster {
	conn, err := grpc.NewClient(c.address, grpc.WithTransportCredentials(insecure.NewCredentials()))
	c.must(err)
	var running sync.WaitGroup
	c.Cleanup(func() {
		_ = conn.Close()
		running.Wait()
	})
	ctx, agents := c.Context(), berthv1.NewAgentServiceClient(conn)
	session, err := agents.Session(ctx)
	c.must(err)
	c.must(session.Send(&berthv1.AgentMessage{Body: &berthv1.AgentMessage_Hello{Hello: &berthv1.Hello{Protocol: 2, Node: &berthv1.Node{
		Id: "11111111-1111-4111-8111-111111111111", Name: "n1", FeatureLevel: berthv1.FeatureLevel(),
		Hardware: &berthv1.Hardware{DiskMib: 100_000, Cells: []*berthv1.Cell{{Cores: []string{"0"}, MemoryMib: 1000}}},
	}}}}))
	running.Go(func() {
		for session.Send(&berthv1.AgentMessage{Body: &berthv1.AgentMessage_Heartbeat{Heartbeat: &berthv1.Heartbeat{}}}) == nil {
			time.Sleep(200 * time.Millisecond)
		}
	})
	running.Go(func() {
		for m, err := session.Recv(); err == nil; m, err = session.Recv() {
			if order := m.GetOpen(); order != nil {
				confirm(ctx, agents, order)
			}
		}
	})
	c.eventually(func() string {
		r, err := c.api.Nodes.ListNodes(ctx, &berthv1.ListNodesRequest{})
		if len(r.GetNodes()) == 1 {
			return ""
		}
		return fmt.Sprint("the node has not joined: ", err)
	})
	return c
}

// confirm answers an order. If that fails, so does the call that gave the order.
func confirm(ctx context.Context, agents berthv1.AgentServiceClient, order *berthv1.StreamOrder) {
	if stream, err := agents.Stream(ctx); err == nil {
		_ = stream.Send(&berthv1.StreamFrame{Body: &berthv1.StreamFrame_StreamId{StreamId: order.GetStreamId()}})
		_ = stream.Send(&berthv1.StreamFrame{Body: &berthv1.StreamFrame_Done{Done: true}})
		_ = stream.CloseSend()
	}
}
