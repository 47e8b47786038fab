package node

import (
	"fmt"
	"strings"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestDrawNetwork(t *testing.T) {
	node := func(name string, p *berthv1.NodePlace, free uint32, jobs ...string) *berthv1.TopologyNode {
		return &berthv1.TopologyNode{Name: name, Place: p, Available: true, Idle: free == 8, Gpus: 8, FreeGpus: free, GpuModel: "H100", Jobs: jobs}
	}
	block, leaf := &berthv1.NodePlace{Spine: "s", Switch: "l1", Nvlink: "b1"}, &berthv1.NodePlace{Spine: "s", Switch: "l2"}
	down := node("g6", leaf, 8)
	down.Available = false
	got := strings.Join(drawNetwork([]*berthv1.TopologyNode{
		node("g1", block, 0, "lab/train"), node("g2", block, 8), node("g3", block, 0, "lab/train"),
		node("g4", leaf, 3, "a/1", "a/2", "a/3", "a/4"), node("g5", leaf, 7), down,
		{Name: "login", Available: true, Idle: true},
	}, false), "\n")
	const want = `cluster  7 nodes, 2 idle, 1 unavailable, 18 of 48 GPUs free
├─ spine s  6 nodes, 1 idle, 1 unavailable, 18 of 48 GPUs free
│  ├─ switch l1  3 nodes, 1 idle, 8 of 24 GPUs free
│  │  └─ nvlink b1  3 nodes, 1 idle, 8 of 24 GPUs free
│  │     ├─ g[1,3]  in use, 0 of 8 GPUs free on each (H100)  lab/train
│  │     └─ g2  idle, 8 of 8 GPUs free (H100)
│  └─ switch l2  3 nodes, 0 idle, 1 unavailable, 10 of 24 GPUs free
│     ├─ g4  in use, 3 of 8 GPUs free (H100)  a/1, a/2, a/3 and 1 more
│     ├─ g5  in use, 7 of 8 GPUs free (H100)
│     └─ g6  unavailable
└─ spine unknown  1 node, 1 idle
   └─ login  idle`
	if got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestDrawLargeNetwork(t *testing.T) {
	var nodes []*berthv1.TopologyNode
	for i := range 4000 {
		nodes = append(nodes, &berthv1.TopologyNode{
			Name: fmt.Sprint("g", i), Place: &berthv1.NodePlace{Switch: fmt.Sprint("l", i/40)}, Available: true, Jobs: []string{fmt.Sprint("a/", i), "z/all"},
		})
	}
	if lines := drawNetwork(nodes, false); len(lines) != 101 || lines[1] != "├─ switch l0  g[0-39]  40 nodes, 0 idle  z/all, a/0, a/1 and 38 more" {
		t.Errorf("%d lines, starting with %q", len(lines), lines[:2])
	}
	if lines := drawNetwork(nodes, true); len(lines) != 4101 {
		t.Errorf("the long form has %d lines", len(lines))
	}
}
