package session

import (
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Conductor returns a client for the conductor service on the session's connection.
func (c *Client) Conductor() (berthv1.ConductorServiceClient, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.connected == "" {
		return nil, problem.New(problem.Unavailable, "", "the agent has no session with a server")
	}
	return berthv1.NewConductorServiceClient(c.conn), nil
}
