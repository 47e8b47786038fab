package alloc

import (
	"context"
	"time"

	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/internal/lib/bytesize"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// diskUsageTimeout bounds how long alloc status waits for the allocation's agent.
const diskUsageTimeout = 2 * time.Second

// printDiskUsage prints a running allocation's disk usage. It prints nothing if the agent is
// unreachable, because the rest of the status does not depend on the agent.
func printDiskUsage(ctx context.Context, a *cli.App, allocs berthv1.AllocServiceClient, alloc *berthv1.Alloc) {
	if alloc.GetStatus() != berthv1.Alloc_running {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, diskUsageTimeout)
	defer cancel()
	u, err := allocs.GetDiskUsage(ctx, &berthv1.GetDiskUsageRequest{AllocId: alloc.GetId()})
	if err != nil {
		return
	}
	a.Printf("\ndisk %s used", bytesize.Format(u.GetUsedBytes()))
	if limit := u.GetLimitBytes(); limit > 0 {
		a.Printf(" of %s", bytesize.Format(limit))
		switch {
		case u.GetEnforced():
			a.Printf(" (enforced)")
		case u.GetUsedBytes() > limit:
			a.Printf(" (over its size: may be evicted under disk pressure)")
		}
	}
	a.Printf("\n")
}
