package jobspec

import (
	"fmt"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// maxBestEffortKillTimeout bounds how long an evicted task keeps the memory that a service needs.
const maxBestEffortKillTimeout = 30 * time.Second

// bestEffort checks that a best-effort group needs nothing that would have to be reserved.
func (c *checker) bestEffort(job *berthv1.Job, g *berthv1.Group, path string) {
	if !g.GetBestEffort() {
		return
	}
	refuse := func(path, feature string) {
		c.add(path, fmt.Sprintf("remove %s, or best_effort", feature), "a best-effort group cannot have %s", feature)
	}
	switch topology := g.GetTopology(); {
	case job.GetType() != berthv1.Job_batch:
		c.add(path+".best_effort", `set type = "batch"`, "a %s job cannot have best-effort groups", job.GetType())
	case job.GetScheduler() != "":
		refuse(path+".best_effort", "an external scheduler")
	case g.GetWholeNode() || g.MetalTask() != nil:
		refuse(path+".best_effort", "a whole node")
	case topology.GetCells() > 0 || topology.GetPolicy() != "" && topology.GetPolicy() != "none":
		refuse(path+".topology", "a topology policy")
	}
	for _, t := range g.GetTasks() {
		task, r := path+".tasks["+t.GetName()+"]", t.GetResources()
		switch {
		case r.GetCores() > 0:
			refuse(task+".resources.cores", "exclusive cores")
		case len(r.GetHugepages()) > 0:
			refuse(task+".resources.hugepages", "hugepages")
		case len(r.GetDevices()) > 0:
			refuse(task+".resources.devices", "devices")
		case r.GetMemoryMaxMib() > r.GetMemoryMib():
			refuse(task+".resources.memory_max", "memory_max")
		case r.GetIoWeight() > 0:
			refuse(task+".resources.io_weight", "io_weight")
		case t.GetKillTimeout().AsDuration() > maxBestEffortKillTimeout:
			c.add(task+".kill_timeout", "", "the kill_timeout of a best-effort task is limited to %s", maxBestEffortKillTimeout)
		}
	}
}
