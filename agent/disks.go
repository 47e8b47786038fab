package agent

import (
	"context"
	"io"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (a *Agent) fetchDisk(ctx context.Context, alloc string) (io.ReadCloser, error) {
	return a.fetchRetainedDisk(ctx, alloc, "")
}

func (a *Agent) fetchRetainedDisk(ctx context.Context, alloc, disk string) (io.ReadCloser, error) {
	a.mu.Lock()
	client := a.client // created after the runner
	a.mu.Unlock()
	return client.FetchRetainedDisk(ctx, alloc, disk)
}

// reportDisks publishes the node's retained disks.
func (a *Agent) reportDisks(disks []*berthv1.RetainedDisk) {
	a.nodeMu.Lock()
	a.retained = disks
	a.nodeMu.Unlock()
	a.republish()
}
