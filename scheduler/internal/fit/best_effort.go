package fit

import (
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/internal/convert"
	"github.com/berthd/berth/scheduler/topology"
)

// compileBestEffort moves the tasks' CPU and memory to Request.BestEffort.
func (req *Request) compileBestEffort() error {
	if !req.Total.simple() || req.WholeNode || req.Total.Milli > convert.MaxMilli {
		return invalid("best_effort", "a best-effort group can request only shared CPU, up to %d millicores, and memory", convert.MaxMilli)
	}
	req.BestEffort, req.Total = topology.BestEffort{Milli: req.Total.Milli, MemoryMiB: req.Total.Memory}, Need{}
	for i := range req.Tasks {
		req.Tasks[i].Need = Need{}
	}
	return nil
}

// grantBestEffort grants a part of the node's offer, and nothing in any cell.
func (x *Fitter) grantBestEffort(u *topology.Usage, req *Request) (*Choice, bool) {
	c, grant := &x.choice, &x.choice.Grant
	grant.Reset()
	grant.DiskMiB, grant.BestEffort = req.DiskMiB, req.BestEffort
	req.grantPorts(c)
	grant.Volumes = append(grant.Volumes, req.claims...)
	c.Tasks = slices.Grow(c.Tasks[:0], len(req.Tasks))[:len(req.Tasks)]
	clear(c.Tasks)
	return c, u.Add(grant) == nil
}

// bestEffortGrant returns Assignment.best_effort for the request.
func (req *Request) bestEffortGrant() *berthv1.BestEffortGrant {
	if !req.BestEffort.Any() {
		return nil
	}
	return &berthv1.BestEffortGrant{CpuMilli: uint32(req.BestEffort.Milli), MemoryMib: req.BestEffort.MemoryMiB}
}
