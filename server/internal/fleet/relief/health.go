package relief

import (
	"cmp"
	"fmt"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
)

// moveGrace is how long moving VMs away counts as a normal transition.
const moveGrace = 15 * time.Minute

// Describe completes the problem of a node that has the condition memory-shortage.
func (c *Controller) Describe(r *feature.Report, n *berthv1.Node, p *feature.Problem) {
	paused := 0
	for _, vm := range c.Memory(n.GetId(), time.Now()).GetVms() {
		if vm.GetPaused() {
			paused++
		}
	}
	obstacle := c.obstacle(n.GetId())
	p.Summary, p.Critical = "is short of memory", paused > 0
	if paused > 0 {
		p.Summary = fmt.Sprintf("is short of memory, and has paused %d of its VMs", paused)
	}
	p.Cause = cmp.Or(obstacle, "overcommitted VMs use more than it can spare, and are being moved away")
	p.Settling = paused == 0 && obstacle == "" && r.Within(p.Since, moveGrace)
	if obstacle != "" {
		p.NextStep = "add a node to the pool or stop VMs, and lower the pool's vm_memory_ratio"
	}
}
