package slurm

import (
	"context"
	"fmt"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (c *invocation) showPartitions(ctx context.Context, name string, oneLine bool) error {
	nodes, err := c.nodes(ctx)
	if err != nil {
		return err
	}
	standard := defaultPartition(nodes)
	nodes = slices.DeleteFunc(nodes, func(n *berthv1.SlurmNode) bool { return name != "" && n.GetPartition() != name })
	if name != "" && len(nodes) == 0 {
		return invalid("Partition %.80s not found", name)
	}
	for _, set := range groupNodes(nodes, "%R", infoColumns(standard), false) {
		c.printRecord(describePartition(set, standard), oneLine)
	}
	return nil
}

// describePartition returns the lines of scontrol show partition. standard is the default partition.
func describePartition(s nodeSet, standard string) []string {
	var cpus, gpus uint32
	var mib uint64
	for _, n := range s {
		cpus, gpus, mib = cpus+n.GetCpus(), gpus+n.GetGpus(), mib+n.GetMemoryMib()
	}
	isDefault := "NO"
	if s[0].GetPartition() == standard {
		isDefault = "YES"
	}
	return []string{
		"PartitionName=" + s[0].GetPartition(),
		"Default=" + isDefault,
		fmt.Sprintf("DefaultTime=%s MaxTime=%s", formatLimit(s[0].GetDefaultTime(), "NONE"), formatLimit(s[0].GetMaxTime(), "UNLIMITED")),
		"Nodes=" + s.names(),
		fmt.Sprintf("State=UP TotalCPUs=%d TotalNodes=%d", cpus, len(s)),
		"TRES=" + formatTRES(cpus, mib, gpus),
	}
}
