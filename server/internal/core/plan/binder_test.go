package plan

import (
	"context"
	"testing"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

func TestFloatingVolumesFollowTheirFirstInstance(t *testing.T) {
	onN2 := func(j *berthv1.Job) {
		j.Constraints = []*berthv1.Constraint{{Attribute: "node.name", Operator: "=", Value: "n2"}}
	}
	for _, test := range []struct {
		name string
		// The volumes "data" and "wal" are created on n1 and n2. pinned names those whose node is requested.
		pinned, opened map[string]bool
		claims         []string
		walMiB         uint64
		edit           func(*berthv1.Job)
		node           string // "" if the job must wait
		moves          int
	}{
		{name: "one volume stays", claims: []string{"wal"}, node: "n2"},
		{name: "the smaller volume moves", claims: []string{"wal", "data"}, node: "n1", moves: 1},
		{name: "to a pinned volume", claims: []string{"data", "wal"}, pinned: map[string]bool{"wal": true}, node: "n2", moves: 1},
		{name: "to a used volume", claims: []string{"data", "wal"}, opened: map[string]bool{"wal": true}, node: "n2", moves: 1},
		{name: "to the only feasible node", claims: []string{"data"}, edit: onN2, node: "n2", moves: 1},
		{name: "both are pinned", claims: []string{"data", "wal"}, pinned: map[string]bool{"data": true, "wal": true}},
		{name: "a used volume stays", claims: []string{"data"}, opened: map[string]bool{"data": true}, edit: onN2},
		{name: "no node has space for both", claims: []string{"data", "wal"}, walMiB: 5000},
	} {
		t.Run(test.name, func(t *testing.T) {
			withStorage(t, true, func(c *cluster, s *storage) {
				for _, v := range []struct {
					name, node string
					mib        uint64
				}{{"data", "n1", 6000}, {"wal", "n2", max(test.walMiB, 100)}} {
					var node *berthv1.Node
					if test.pinned[v.name] {
						node = c.store.View().Node(nodeID(v.node))
					}
					if created, err := s.Create(context.Background(), "default", v.name, &berthv1.VolumeSpec{SizeMib: v.mib}, node, false); created.GetNodeName() != v.node {
						t.Fatalf("created %v: %v", created, err)
					}
				}
				for name := range test.opened {
					c.register(newJob("first", 1, 100, claiming("named", name, "")))
					if c.settle(time.Second); s.open(c.allocs("first")[0]) != nil {
						t.Fatalf("cannot open volume %s", name)
					}
					c.stop("first", true)
					c.settle(10 * time.Second)
				}
				job := newJob("db", 1, 100)
				for _, name := range test.claims {
					job.Groups[0].Volumes = append(job.Groups[0].Volumes, &berthv1.VolumeRequest{Name: name})
				}
				if test.edit != nil {
					test.edit(job)
				}
				c.register(job)
				c.settle(5 * time.Second)
				placed := ""
				for _, a := range c.allocs("db") {
					placed += a.GetNodeName()
				}
				if placed != test.node || s.count("receive") != test.moves || c.loop.Stats().Refused > 0 {
					t.Fatalf("want the node %q after %d moves, got %d moves:\n%s%s", test.node, test.moves, s.count("receive"), c.describe("db"), explained(c, "db"))
				}
				for _, name := range test.claims {
					if v := volumerules.Find(c.store.View(), "default", name); placed != "" && v.GetNodeName() != placed {
						t.Errorf("volume %s is on %s", name, v.GetNodeName())
					}
				}
			})
		})
	}
}

// A restored volume can land on the node of another instance's volume.
func TestFloatingVolumeYieldsItsNode(t *testing.T) {
	withStorage(t, true, func(c *cluster, s *storage) {
		first, err := s.Create(context.Background(), "default", "data-0", &berthv1.VolumeSpec{SizeMib: 100}, nil, false)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := s.Create(context.Background(), "default", "data-1", &berthv1.VolumeSpec{SizeMib: 100}, c.store.View().Node(first.GetNodeId()), false); err != nil {
			t.Fatal(err)
		}
		job := newJob("db", 2, 100, perInstance("", 100))
		job.Groups[0].Constraints = []*berthv1.Constraint{{Operator: "distinct_hosts"}}
		c.register(job)
		if c.settle(5 * time.Second); c.running("db") != 2 || s.count("receive") != 1 {
			t.Errorf("after %d moves:\n%s%s", s.count("receive"), c.describe("db"), explained(c, "db"))
		}
	})
}
