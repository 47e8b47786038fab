package agent

import "github.com/berthd/berth/agent/internal/core/runner"

// drainer returns the session's client, which is created after the runner and before it runs.
func (a *Agent) drainer() runner.Drainer {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.client
}
