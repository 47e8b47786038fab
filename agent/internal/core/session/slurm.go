package session

import (
	"google.golang.org/grpc"

	"github.com/berthd/berth/problem"
)

// Slurm returns the session's connection, for the commands in Slurm jobs.
func (c *Client) Slurm() (grpc.ClientConnInterface, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.connected == "" {
		return nil, problem.New(problem.Unavailable, "", "the agent has no session with a server")
	}
	return c.conn, nil
}
