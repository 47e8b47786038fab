package session

import (
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Slurm returns a client for the Slurm service on the session's connection.
func (c *Client) Slurm() (berthv1.SlurmServiceClient, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.connected == "" {
		return nil, problem.New(problem.Unavailable, "", "the agent has no session with a server")
	}
	return berthv1.NewSlurmServiceClient(c.conn), nil
}
