package agent

import (
	"github.com/berthd/berth/agent/internal/core/session"
	"github.com/berthd/berth/problem"
)

// Images returns a client for the cluster's images, or Unavailable before the agent has started.
func (a *Agent) Images() (*session.Images, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.client == nil {
		return nil, problem.New(problem.Unavailable, "", "the agent has no session with a server yet")
	}
	return a.client.Images(), nil
}
