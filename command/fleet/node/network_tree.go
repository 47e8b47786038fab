package node

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/fleet/place"
	"github.com/berthd/berth/internal/workload/slurm"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// maxDetailedNodes is the largest number of nodes that are listed below their domains by default.
	maxDetailedNodes = 200
	// maxListedJobs and maxHostList limit a line of the tree by default.
	maxListedJobs = 3
	maxHostList   = 60
)

// networkTree draws nodes below their zones, spines, switches and NVLink domains.
type networkTree struct {
	// detailed lists the nodes. Otherwise the smallest domains are summarized.
	detailed bool
	// long disables the limits of a line.
	long  bool
	lines []string
}

// drawNetwork returns the lines of the tree. nodes are in the order of their places.
func drawNetwork(nodes []*berthv1.TopologyNode, long bool) []string {
	t := &networkTree{detailed: long || len(nodes) <= maxDetailedNodes, long: long}
	t.domain("", "", "cluster", nodes, len(berthv1.TopologyLevels)-1)
	return t.lines
}

// domain draws a domain and its children, which are at the given index of berthv1.TopologyLevels or below. branch
// precedes the domain's line, and indent those of its children.
func (t *networkTree) domain(branch, indent, title string, nodes []*berthv1.TopologyNode, level int) {
	nameOf := func(n *berthv1.TopologyNode) string { return n.GetPlace().At(berthv1.TopologyLevels[level]) }
	for level >= 0 && !slices.ContainsFunc(nodes, func(n *berthv1.TopologyNode) bool { return nameOf(n) != "" }) {
		level--
	}
	switch {
	case level >= 0:
		t.add(branch, title, summarize(nodes))
		kind := berthv1.TopologyLevels[level]
		for lead, members := range branches(groupBy(nodes, nameOf)) {
			t.domain(indent+lead.first, indent+lead.rest, kind+" "+cmp.Or(nameOf(members[0]), "unknown"), members, level-1)
		}
	case t.detailed:
		t.add(branch, title, summarize(nodes))
		for lead, alike := range branches(groupBy(nodes, nodeState)) {
			t.add(indent+lead.first, t.hostList(alike), describeAlike(alike), t.jobList(alike))
		}
	default:
		t.add(branch, title, t.hostList(nodes), summarize(nodes), t.jobList(nodes))
	}
}

func (t *networkTree) add(branch string, parts ...string) {
	parts = slices.DeleteFunc(parts, func(part string) bool { return part == "" })
	t.lines = append(t.lines, branch+ui.OneLine(strings.Join(parts, "  ")))
}

// connector is the drawing before the first line of a child, and before its other lines.
type connector struct{ first, rest string }

func branches[T any](children []T) iter.Seq2[connector, T] {
	return func(yield func(connector, T) bool) {
		for i, child := range children {
			lead := connector{"├─ ", "│  "}
			if i == len(children)-1 {
				lead = connector{"└─ ", "   "}
			}
			if !yield(lead, child) {
				return
			}
		}
	}
}

// groupBy groups the nodes that have the same key, in the order of their first members.
func groupBy(nodes []*berthv1.TopologyNode, key func(*berthv1.TopologyNode) string) (groups [][]*berthv1.TopologyNode) {
	index := map[string]int{}
	for _, n := range nodes {
		k := key(n)
		if _, seen := index[k]; !seen {
			index[k], groups = len(groups), append(groups, nil)
		}
		groups[index[k]] = append(groups[index[k]], n)
	}
	return groups
}

// nodeState is equal for the nodes that share a line.
func nodeState(n *berthv1.TopologyNode) string {
	return fmt.Sprintf("%t %t %d %d %q %q", n.GetAvailable(), n.GetIdle(), n.GetGpus(), n.GetFreeGpus(), n.GetGpuModel(), n.GetJobs())
}

// describeAlike describes nodes that have the same nodeState.
func describeAlike(nodes []*berthv1.TopologyNode) string {
	n, state := nodes[0], "in use"
	if !n.GetAvailable() {
		return "unavailable"
	}
	if n.GetIdle() {
		state = "idle"
	}
	if n.GetGpus() == 0 {
		return state
	}
	state += fmt.Sprintf(", %d of %s free", n.GetFreeGpus(), ui.Count(n.GetGpus(), "GPU"))
	if len(nodes) > 1 {
		state += " on each"
	}
	if n.GetGpuModel() != "" {
		state += " (" + n.GetGpuModel() + ")"
	}
	return state
}

// summarize counts the nodes and GPUs of a domain. Those of unavailable nodes are neither idle nor free.
func summarize(nodes []*berthv1.TopologyNode) string {
	var idle, unavailable, gpus, free uint32
	for _, n := range nodes {
		gpus += n.GetGpus()
		if !n.GetAvailable() {
			unavailable++
			continue
		}
		free += n.GetFreeGpus()
		if n.GetIdle() {
			idle++
		}
	}
	text := fmt.Sprintf("%s, %d idle", ui.Count(len(nodes), "node"), idle)
	if unavailable > 0 {
		text += fmt.Sprintf(", %d unavailable", unavailable)
	}
	if gpus > 0 {
		text += fmt.Sprintf(", %d of %s free", free, ui.Count(gpus, "GPU"))
	}
	return text
}

func (t *networkTree) hostList(nodes []*berthv1.TopologyNode) string {
	var names []string
	for _, n := range nodes {
		names = append(names, n.GetName())
	}
	if t.long {
		return slurm.CompressHosts(names)
	}
	return ui.Truncate(slurm.CompressHosts(names), maxHostList)
}

// jobList lists the jobs on the nodes, starting with those that are on most of them.
func (t *networkTree) jobList(nodes []*berthv1.TopologyNode) string {
	nodesOf := map[string]int{}
	for _, n := range nodes {
		for _, job := range n.GetJobs() {
			nodesOf[job]++
		}
	}
	jobs := slices.SortedFunc(maps.Keys(nodesOf), func(a, b string) int { return cmp.Or(nodesOf[b]-nodesOf[a], place.CompareNames(a, b)) })
	if t.long || len(jobs) <= maxListedJobs {
		return strings.Join(jobs, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(jobs[:maxListedJobs], ", "), len(jobs)-maxListedJobs)
}
