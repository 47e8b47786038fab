package plan

import (
	"context"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/storage/volumerules"
	"github.com/berthd/berth/server/internal/storage/volumes"
)

// agentAt registers a node whose agent has a feature level.
func (c *cluster) agentAt(name string, level uint32, more ...func(*berthv1.Node)) {
	c.node(name, 8000, 4000, append(more, func(n *berthv1.Node) { n.FeatureLevel, n.Hardware.DiskMib = level, 10000 })...)
	c.settle(5 * time.Second)
}

func (c *cluster) enableDirectories() {
	c.must(&berthv1.LogEntry{Fact: &berthv1.LogEntry_FeatureLevelRaised{FeatureLevelRaised: &berthv1.FeatureLevelRaised{Level: volumerules.DirectoryLevel}}})
}

func (c *cluster) data() *berthv1.Volume { return volumerules.Find(c.store.View(), "default", "data") }

func TestAdoptionKeepsClaims(t *testing.T) {
	withStorage(t, false, func(c *cluster, s *storage) {
		c.enableDirectories()
		c.agentAt("n1", 4, withVolumes)
		db := newJob("db", 1, 100, claiming("named", "data", ""))
		c.register(db)
		c.register(newJob("reader", 1, 100, claiming("named", "data", "read-only"), func(j *berthv1.Job) { j.Type = berthv1.Job_system }))
		c.settle(5 * time.Second)
		before := c.describe("db") + c.describe("reader")
		if _, err := volumes.Find(c.store.View(), "default", "data"); c.running("db")+c.running("reader") != 2 || !problem.Is(err, problem.Unsupported) {
			t.Fatalf("with the old agent: %v\n%s", err, before)
		}

		c.agentAt("n1", 5, withVolumes)
		if !volumerules.IsDirectory(c.data()) || s.count("release_directory") == 0 {
			t.Fatalf("the directory was not adopted: %v", s.orders)
		}
		c.agentAt("n1", 5)
		if after := c.describe("db") + c.describe("reader"); after != before {
			t.Fatalf("the adoption changed\n%sto\n%s", before, after)
		}
		if err := s.open(c.allocs("db")[0]); err != nil {
			t.Errorf("the writer cannot restart: %v", err)
		}
		if _, err := s.Delete(context.Background(), c.data(), true, false); !problem.Is(err, problem.Conflict) {
			t.Errorf("deleting a claimed directory: %v", err)
		}
		c.register(newJob("second", 1, 100, claiming("named", "data", "")))
		db.Meta = map[string]string{"in": "place"}
		c.register(db)
		c.settle(5 * time.Second)
		if why := explained(c, "second"); c.running("db") != 1 || c.running("second") != 0 || !strings.Contains(why, "in use by another writer") {
			t.Fatalf("%s%s%s", c.describe("db"), c.describe("second"), why)
		}
		c.stop("db", true)
		c.settle(5 * time.Second)
		if c.running("second") != 1 || c.refused > 0 {
			t.Fatalf("after the writer has stopped (%d refused):\n%s", c.refused, c.describe("second"))
		}
		if err := s.open(c.allocs("second")[0]); err != nil {
			t.Error(err)
		}
	})
}

func TestAdoptionNeedsTheData(t *testing.T) {
	withStorage(t, false, func(c *cluster, s *storage) {
		c.enableDirectories()
		c.agentAt("n1", 4, withVolumes)
		c.agentAt("n2", 4, withVolumes) // a namesake
		s.mu.Lock()
		s.empty = nodeID("n1")
		s.mu.Unlock()
		c.agentAt("n1", 5)
		c.agentAt("n2", 5, withVolumes)
		missing := c.store.View().Volume("default", "data", nodeID("n1"))
		if c.data() != nil || missing.GetStatus() != berthv1.Volume_unavailable || s.count("create") > 0 || s.count("release_directory") == 0 {
			t.Fatalf("%v, %v after %v", c.data(), missing, s.orders)
		}
		c.agentAt("n2", 5)
		if _, err := s.DeleteUnadopted(context.Background(), missing, false); err != nil {
			t.Fatal(err)
		}
		for v := range c.store.View().Volumes("") {
			t.Errorf("left %v", v)
		}
	})
}

func TestDirectoryPlacement(t *testing.T) {
	withStorage(t, false, func(c *cluster, s *storage) {
		create := func(spec *berthv1.VolumeSpec) error {
			_, err := s.Create(context.Background(), "default", "data", spec, c.store.View().Node(nodeID("n1")), false)
			return err
		}
		for _, upgrade := range []func(){c.enableDirectories, func() { c.agentAt("n1", 5) }} {
			if err := create(&berthv1.VolumeSpec{}); !problem.Is(err, problem.Unsupported) {
				t.Fatalf("before the upgrade: %v", err)
			}
			upgrade()
		}
		for _, spec := range []*berthv1.VolumeSpec{{Pool: "fast"}, {Encrypted: true}, {Content: "disk"}, {Iops: 1}} {
			if err := create(spec); !problem.Is(err, problem.Invalid) {
				t.Fatalf("%v: %v", spec, err)
			}
		}
		if err := create(&berthv1.VolumeSpec{Follow: true}); err != nil {
			t.Fatal(err)
		}
		sized := proto.CloneOf(c.data().GetSpec())
		sized.SizeMib = 100
		if _, err := s.Update(context.Background(), c.data(), volumes.Change{Spec: sized}); !problem.Is(err, problem.Unsupported) {
			t.Fatalf("resizing a directory: %v", err)
		}

		c.register(newJob("gang", 2, 100, claiming("named", "data", "shared"), func(j *berthv1.Job) { j.Gang = true }))
		if c.settle(5 * time.Second); c.running("gang") != 2 {
			t.Fatalf("a gang cannot write:\n%s%s", c.describe("gang"), explained(c, "gang"))
		}
		c.stop("gang", true)
		c.register(newJob("db", 1, 100, claiming("named", "data", "")))
		c.settle(5 * time.Second)

		drain := &berthv1.NodesChanged{NodeIds: []string{nodeID("n1")}, Drain: &berthv1.Drain{StartTime: timestamppb.Now()}}
		c.must(&berthv1.LogEntry{Fact: &berthv1.LogEntry_NodesChanged{NodesChanged: drain}})
		if c.settle(10 * time.Second); c.data().GetNodeName() != "n1" || s.count("receive") > 0 {
			t.Fatalf("the directory went to an old agent: %v", c.data())
		}
		c.agentAt("n2", 5)
		if c.settle(10 * time.Second); c.data().GetNodeName() != "n2" || c.running("db") != 1 {
			t.Fatalf("the directory did not follow: %v\n%s%s", c.data(), c.describe("db"), explained(c, "db"))
		}
	})
}
