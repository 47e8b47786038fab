package plan

import (
	"context"
	"strings"
	"testing"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// addUpgradedNode adds a node that supports shared volumes. Those of withStorage do not.
func addUpgradedNode(c *cluster, name string) {
	c.node(name, 8000, 4000, func(n *berthv1.Node) {
		n.FeatureLevel, n.StoragePools = volumerules.SharedLevel, []*berthv1.NodePool{{Name: "fast", CapacityMib: 1000, Fences: true}}
	})
}

func (s *storage) createShared() error {
	_, err := s.Create(context.Background(), "default", "data", &berthv1.VolumeSpec{Pool: "fast", SizeMib: 100, Shared: true}, nil, false)
	return err
}

func TestSharedVolumeAvoidsOldAgents(t *testing.T) {
	withStorage(t, true, func(c *cluster, s *storage) {
		addUpgradedNode(c, "n3")
		if err := s.createShared(); err != nil {
			t.Fatal(err)
		}
		writes := claiming("named", "data", berthv1.AccessShared)
		c.register(newJob("train", 2, 5000, writes, func(j *berthv1.Job) { j.Groups[0].Gang = true }))
		c.register(newJob("everywhere", 1, 100, writes, func(j *berthv1.Job) { j.Type = berthv1.Job_system }))
		c.settle(3 * time.Second)
		if why := explained(c, "train"); c.running("train") != 0 || !strings.Contains(why, "upgraded to support shared volumes") || len(c.allocs("everywhere")) != 1 {
			t.Fatalf("one node supports the volume, but:\n%s%s%s", c.describe("train"), c.describe("everywhere"), why)
		}
		addUpgradedNode(c, "n4")
		c.settle(5 * time.Second)
		if c.on("n3", "train") != 1 || c.on("n4", "train") != 1 || c.loop.Stats().Refused > 0 {
			t.Fatalf("the gang does not span the upgraded nodes:\n%s%s", c.describe("train"), explained(c, "train"))
		}
		if view := c.store.View(); len(volumerules.Claims(view, volumerules.Find(view, "default", "data"))) != 4 {
			t.Errorf("want 4 claims on %v", volumerules.Find(view, "default", "data"))
		}
	})
}

func TestSilentWriterOfASharedVolume(t *testing.T) {
	for access, replaced := range map[string]bool{berthv1.AccessShared: true, berthv1.AccessSingleWriter: false} {
		withStorage(t, true, func(c *cluster, s *storage) {
			addUpgradedNode(c, "n3")
			addUpgradedNode(c, "n4")
			if err := s.createShared(); err != nil {
				t.Fatal(err)
			}
			c.register(newJob("db", 1, 100, claiming("named", "data", access)))
			c.settle(3 * time.Second)
			old := c.allocs("db")[0]
			if err := s.open(old); err != nil {
				t.Fatal(err)
			}
			c.setNode(old.GetNodeName(), berthv1.Node_down)
			c.settle(12 * time.Minute)
			opened := false
			for _, a := range c.allocs("db") {
				opened = opened || a.GetId() != old.GetId() && s.open(a) == nil
			}
			if why := explained(c, "db"); opened != replaced || s.count("fence") > 0 || !replaced && !strings.Contains(why, "a shared volume has no fence") {
				t.Errorf("%s access, after %d fence orders:\n%s%s", access, s.count("fence"), c.describe("db"), why)
			}
			if _, _, err := s.Operate(context.Background(), volumerules.Find(c.store.View(), "default", "data"), berthv1.VolumeOperation_snapshot, "s"); err != nil {
				t.Errorf("a snapshot while a writer's node is down: %v", err)
			}
		})
	}
}

func TestGangsShareTheLimitOfClaims(t *testing.T) {
	withStorage(t, true, func(c *cluster, s *storage) {
		for _, name := range []string{"n3", "n4", "n5", "n6", "n7", "n8"} {
			addUpgradedNode(c, name)
		}
		if err := s.createShared(); err != nil {
			t.Fatal(err)
		}
		for _, name := range []string{"first", "second"} {
			c.register(newJob(name, 130, 10, claiming("named", "data", berthv1.AccessShared), func(j *berthv1.Job) { j.Groups[0].Gang = true }))
			c.settle(3 * time.Second)
		}
		if c.running("first") != 130 || len(c.allocs("second")) != 0 || c.loop.Stats().Refused == 0 {
			t.Fatalf("the gangs have %d and %d members: %s", c.running("first"), len(c.allocs("second")), explained(c, "second"))
		}
		c.stop("first", true)
		if c.settle(2 * time.Minute); c.running("second") != 130 {
			t.Errorf("the second gang has not started: %s", explained(c, "second"))
		}
	})
}
