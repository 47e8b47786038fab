package fake

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/berthd/berth/agent/internal/device"
	"github.com/berthd/berth/problem"
)

const computeSlices = 7

// migProfiles lists the MIG profiles of an 80 GB A100 or H100.
var migProfiles = map[string]struct{ compute, memoryMiB uint64 }{
	"1g.10gb": {1, 10 << 10}, "1g.20gb": {1, 20 << 10}, "2g.20gb": {2, 20 << 10},
	"3g.40gb": {3, 40 << 10}, "4g.40gb": {4, 40 << 10}, "7g.80gb": {7, 80 << 10},
}

// Partition implements device.Partitioner. The layout lasts until the agent exits.
func (p *Provider) Partition(_ context.Context, host device.Host, id string, layout []string) (string, error) {
	unlock, err := host.Lock(id)
	if err != nil {
		return "", err
	}
	defer unlock()
	p.mu.Lock()
	defer p.mu.Unlock()
	if _, ok := p.layouts[id]; !ok {
		return "", problem.New(problem.NotFound, "device_id", "no simulated GPU %q", id).WithRemedy("list the devices with berth node topology")
	}
	var compute, memoryMiB uint64
	for _, name := range layout {
		size, ok := migProfiles[name]
		if !ok {
			return "", problem.New(problem.Invalid, "profiles", "unknown MIG profile %q", name).
				WithRemedy("use one of %s", strings.Join(slices.Sorted(maps.Keys(migProfiles)), ", "))
		}
		compute, memoryMiB = compute+size.compute, memoryMiB+size.memoryMiB
	}
	if compute > computeSlices || memoryMiB > p.memoryMiB {
		return "", problem.New(problem.Conflict, "", "the layout needs %d compute slices and %d GiB, but %s has %d and %d GiB",
			compute, memoryMiB>>10, id, computeSlices, p.memoryMiB>>10)
	}
	p.layouts[id] = slices.Clone(layout)
	return id, nil
}
