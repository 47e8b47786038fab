package scheduler

import (
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// If the emptiest cells of two nodes tie, the node with less free capacity in total comes first.
func TestBinpackPrefersFullestNode(t *testing.T) {
	for _, fuller := range []string{"n0", "n1"} {
		w := &world{t: t, f: NewFleet(), nodes: map[string]*berthv1.Node{}}
		for _, name := range []string{"n0", "n1", "n2"} {
			w.node(name, options{})
			w.cell("4x1", "8000", options{})
			w.cell("4x1", "8000", options{})
		}
		w.flush()
		on := func(cpu string, nodes ...string) []Placement {
			ask := askOf(t, jobOf(t, "it"+cpu, options{}), options{"cpu": {cpu}, "mem": {"100"}})
			ask.Nodes = nodes
			placed, _ := Place(w.f, []*Ask{ask})
			return placed
		}
		on("500", "id-n0", "id-n1")
		on("1500", "id-"+fuller)
		if placed := on("200"); len(placed) != 1 || placed[0].NodeName != fuller {
			t.Errorf("placed %v, want it on %s", placed, fuller)
		}
	}
}
