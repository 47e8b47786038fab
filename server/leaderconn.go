package server

import (
	"context"

	"google.golang.org/grpc"

	"github.com/berthd/berth/server/internal/core/peers"
)

// LeaderConn returns a connection to the leader. Its unary calls fail when leadership changes.
// Connections to the same leader compare equal.
func (c *cluster) LeaderConn() (grpc.ClientConnInterface, error) {
	address, _ := c.Leader()
	if address == "" {
		return nil, errNoLeader
	}
	conn, err := c.peers.Conn(address)
	if err != nil {
		return nil, err
	}
	return leaderConn{conn, c, address}, nil
}

type leaderConn struct {
	grpc.ClientConnInterface
	cluster *cluster
	address string
}

// Invoke implements grpc.ClientConnInterface.
func (l leaderConn) Invoke(ctx context.Context, method string, req, resp any, options ...grpc.CallOption) error {
	return peers.WhileLeader(ctx, l.address, l.cluster.Leader, func(ctx context.Context) error {
		return l.ClientConnInterface.Invoke(ctx, method, req, resp, options...)
	})
}
