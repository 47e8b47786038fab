package slurm

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/workload/slurm"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// nodeStates are the states in scontrol show node, where they differ from those of sinfo.
var nodeStates = map[string]string{"draining": "mixed+drain", "drained": "idle+drain"}

func (c *invocation) showNodes(ctx context.Context, list string, oneLine bool) error {
	names, err := slurm.ExpandHosts(list)
	if err != nil {
		return invalid("invalid host list %.80q: %w", list, err)
	}
	nodes, err := c.nodes(ctx)
	if err != nil {
		return err
	}
	for _, n := range nodes {
		if within(names, n.GetName()) {
			c.printRecord(describeNode(n), oneLine)
		}
	}
	for _, name := range names {
		if !slices.ContainsFunc(nodes, func(n *berthv1.SlurmNode) bool { return n.GetName() == name }) {
			return invalid("Node %s not found", name)
		}
	}
	return nil
}

// describeNode returns the lines of scontrol show node.
func describeNode(n *berthv1.SlurmNode) []string {
	features := cmp.Or(strings.Join(n.GetFeatures(), ","), "(null)")
	lines := []string{
		"NodeName=" + n.GetName(),
		fmt.Sprintf("CPUAlloc=%d CPUEfctv=%d CPUTot=%[2]d", n.GetAllocatedCpus(), n.GetCpus()),
		"AvailableFeatures=" + features,
		"ActiveFeatures=" + features,
		"Gres=" + gres(n, n.GetGpus()),
		"GresUsed=" + gres(n, n.GetAllocatedGpus()),
		fmt.Sprintf("RealMemory=%d AllocMem=%d", n.GetMemoryMib(), n.GetAllocatedMemoryMib()),
		"State=" + strings.ToUpper(cmp.Or(nodeStates[n.GetState()], n.GetState())),
		"Partitions=" + n.GetPartition(),
		"CfgTRES=" + formatTRES(n.GetCpus(), n.GetMemoryMib(), n.GetGpus()),
		"AllocTRES=" + formatTRES(n.GetAllocatedCpus(), n.GetAllocatedMemoryMib(), n.GetAllocatedGpus()),
	}
	if n.GetReason() != "" {
		lines = append(lines, "Reason="+ui.OneLine(n.GetReason()))
	}
	return lines
}

// formatTRES describes the resources of nodes, or returns "" for none.
func formatTRES(cpus uint32, mib uint64, gpus uint32) string {
	if cpus == 0 {
		return ""
	}
	text := fmt.Sprintf("cpu=%d,mem=%s", cpus, slurm.FormatMemory(mib))
	if gpus > 0 {
		text += fmt.Sprint(",gres/gpu=", gpus)
	}
	return text
}
