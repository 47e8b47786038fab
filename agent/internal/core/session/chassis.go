package session

import (
	"context"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// SignChassis requests the node's certificate for OVN.
func (c *Client) SignChassis(ctx context.Context, publicKey []byte) (*berthv1.SignChassisResponse, error) {
	rpc, err := c.service()
	if err != nil {
		return nil, err
	}
	resp, err := rpc.SignChassis(ctx, &berthv1.SignChassisRequest{NodeId: c.cfg.Node().GetId(), PublicKey: publicKey})
	if err != nil {
		return nil, problem.From(err)
	}
	return resp, nil
}
