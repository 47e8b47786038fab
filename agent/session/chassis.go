package session

import (
	"context"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// SignChassis requests the node's certificate for OVN.
func (c *Client) SignChassis(ctx context.Context, publicKey []byte) (*berthv1.SignChassisResponse, error) {
	c.mu.Lock()
	rpc := c.rpc
	c.mu.Unlock()
	if rpc == nil {
		return nil, problem.New(problem.Unavailable, "", "the agent has no session with a server")
	}
	resp, err := rpc.SignChassis(ctx, &berthv1.SignChassisRequest{NodeId: c.cfg.Node().GetId(), PublicKey: publicKey})
	if err != nil {
		return nil, problem.From(err)
	}
	return resp, nil
}
