package slurm

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/workload/slurm"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// nodeSet is a line of sinfo: nodes that have the same values in all columns but those that sum them up.
type nodeSet []*berthv1.SlurmNode

var shortStates = map[string]string{"mixed": "mix", "allocated": "alloc", "draining": "drng", "drained": "drain"}

// summaryFields are the columns that sum a nodeSet up.
const summaryFields = "DNC"

func (s nodeSet) names() string {
	var names []string
	for _, n := range s {
		names = append(names, n.GetName())
	}
	return slurm.CompressHosts(names)
}

// cpuStates returns the allocated, idle, other and total CPUs.
func (s nodeSet) cpuStates() string {
	var allocated, idle, total uint32
	for _, n := range s {
		if allocated, total = allocated+n.GetAllocatedCpus(), total+n.GetCpus(); n.GetState() == "idle" || n.GetState() == "mixed" {
			idle += n.GetCpus() - n.GetAllocatedCpus()
		}
	}
	return fmt.Sprintf("%d/%d/%d/%d", allocated, idle, total-min(allocated+idle, total), total)
}

func infoColumns(defaultPartition string) map[byte]column[nodeSet] {
	return map[byte]column[nodeSet]{
		'P': {"PARTITION", func(s nodeSet) any {
			if s[0].GetPartition() == defaultPartition {
				return defaultPartition + "*"
			}
			return s[0].GetPartition()
		}},
		'R': {"PARTITION", func(s nodeSet) any { return s[0].GetPartition() }},
		'a': {"AVAIL", func(nodeSet) any { return "up" }},
		'l': {"TIMELIMIT", func(nodeSet) any { return "infinite" }},
		'D': {"NODES", func(s nodeSet) any { return len(s) }},
		'N': {"NODELIST", func(s nodeSet) any { return s.names() }},
		'n': {"HOSTNAMES", func(s nodeSet) any { return s[0].GetName() }},
		't': {"STATE", func(s nodeSet) any { return cmp.Or(shortStates[s[0].GetState()], s[0].GetState()) }},
		'T': {"STATE", func(s nodeSet) any { return s[0].GetState() }},
		'c': {"CPUS", func(s nodeSet) any { return s[0].GetCpus() }},
		'C': {"CPUS(A/I/O/T)", func(s nodeSet) any { return s.cpuStates() }},
		'm': {"MEMORY", func(s nodeSet) any { return s[0].GetMemoryMib() }},
		'f': {"AVAIL_FEATURES", func(s nodeSet) any { return cmp.Or(strings.Join(s[0].GetFeatures(), ","), "(null)") }},
		'G': {"GRES", func(s nodeSet) any {
			if s[0].GetGpus() == 0 {
				return "(null)"
			}
			return fmt.Sprintf("gpu:%s:%d", strings.ToLower(strings.ReplaceAll(s[0].GetGpuModel(), " ", "_")), s[0].GetGpus())
		}},
	}
}

func (c *invocation) sinfo(ctx context.Context, args []string) error {
	var partitions, names, states []string
	var noHeader, perNode bool
	format := c.Getenv("SINFO_FORMAT")
	err := c.parseOnlyOptions(slices.Concat([]option{
		values("p,partition=", &partitions), hosts("n,nodes=", &names), values("t,states=", &states), flag("N,Node", &perNode), text("o,format=", &format), flag("h,noheader", &noHeader),
	}, harmless("a,all e,exact local"), c.ignored("l,long s,summarize S,sort= M,clusters="), refused("O,Format= R,list-reasons T,reservation i,iterate= json")), args)
	if err != nil {
		return err
	}
	api, err := c.api()
	if err != nil {
		return err
	}
	resp, err := api.Slurm.ListSlurmPartitions(ctx, &berthv1.ListSlurmPartitionsRequest{})
	if err != nil {
		return err
	}
	nodes, defaultPartition, nameWidth, partitionWidth := resp.GetNodes(), "default", len("NODELIST"), len("PARTITION")
	if len(nodes) > 0 && nodes[0].GetPartition() == nodes[len(nodes)-1].GetPartition() {
		defaultPartition = nodes[0].GetPartition()
	}
	for _, n := range nodes {
		nameWidth, partitionWidth = max(nameWidth, len(n.GetName())), max(partitionWidth, len(n.GetPartition())+1)
	}
	if perNode {
		format = cmp.Or(format, fmt.Sprintf("%%%dN %%.6D %%.%dP %%6t", nameWidth, partitionWidth))
	}
	format = cmp.Or(format, fmt.Sprintf("%%%dP %%.5a %%.10l %%.6D %%.6t %%N", partitionWidth))
	columns := infoColumns(defaultPartition)
	header, line, err := formatter(format, columns)
	if err != nil {
		return err
	}
	if !noHeader {
		fmt.Fprintln(c.Out, header)
	}
	nodes = slices.DeleteFunc(nodes, func(n *berthv1.SlurmNode) bool {
		return !within(partitions, n.GetPartition()) || !within(names, n.GetName()) || !within(split(strings.ToLower(strings.Join(states, ","))), n.GetState(), shortStates[n.GetState()])
	})
	for _, set := range groupNodes(nodes, format, columns, perNode) {
		fmt.Fprintln(c.Out, line(set))
	}
	return nil
}

func groupNodes(nodes []*berthv1.SlurmNode, format string, columns map[byte]column[nodeSet], perNode bool) (sets []nodeSet) {
	positions := map[string]int{}
	for _, n := range nodes {
		var key string
		for _, m := range formatField.FindAllStringSubmatch(format, -1) {
			if c, ok := columns[m[3][0]]; ok && !strings.Contains(summaryFields, m[3]) {
				key += fmt.Sprintln(c.value(nodeSet{n}))
			}
		}
		if i, ok := positions[key]; ok && !perNode {
			sets[i] = append(sets[i], n)
		} else {
			positions[key], sets = len(sets), append(sets, nodeSet{n})
		}
	}
	return sets
}
