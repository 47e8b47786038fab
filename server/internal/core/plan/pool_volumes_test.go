package plan

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/security/keyring"
	"github.com/berthd/berth/server/internal/storage/volumerules"
	"github.com/berthd/berth/server/internal/storage/volumes"
)

// storage is a volume manager whose agents accept and record every order.
type storage struct {
	*volumes.Manager
	c      *cluster
	mu     sync.Mutex
	orders []string
	// unanswered is the kind of order that never reaches its node.
	unanswered string
	// empty is the ID of a node that finds no volume.
	empty string
}

type acceptedOrder struct{}

func (acceptedOrder) Send(*berthv1.StreamFrame) error { return nil }
func (acceptedOrder) Close() error                    { return nil }
func (acceptedOrder) Recv() (*berthv1.StreamFrame, error) {
	return &berthv1.StreamFrame{Body: &berthv1.StreamFrame_Done{Done: true}}, nil
}

type notFoundOrder struct{ acceptedOrder }

func (notFoundOrder) Recv() (*berthv1.StreamFrame, error) {
	return &berthv1.StreamFrame{Body: &berthv1.StreamFrame_Problem{Problem: problem.New(problem.NotFound, "", "no such volume").Proto()}}, nil
}

// withStorage runs test with two nodes that have 1000 MiB in the shared pool "fast".
func withStorage(t *testing.T, fences bool, test func(*cluster, *storage)) {
	withLoop(t, func(c *cluster) {
		c.addLevelAndNodes(0)
		for _, name := range []string{"n1", "n2"} {
			c.node(name, 8000, 4000, func(n *berthv1.Node) {
				n.FeatureLevel, n.Hardware.DiskMib = 3, 10000
				n.StoragePools = []*berthv1.NodePool{{Name: "fast", CapacityMib: 1000, Fences: fences}}
			})
		}
		s := &storage{c: c}
		s.Manager = volumes.New(volumes.Config{
			Store: c.store, Propose: c.Propose, Keyring: keyring.New(keyring.Config{Store: c.store}), Log: slog.New(slog.DiscardHandler),
			VerifyLeader: func(context.Context) error { return nil },
			Open: func(_ context.Context, node string, o *berthv1.StreamOrder) (volumes.Stream, error) {
				s.mu.Lock()
				defer s.mu.Unlock()
				s.orders = append(s.orders, o.GetVolume().GetAction().String())
				if s.orders[len(s.orders)-1] == s.unanswered {
					return nil, problem.New(problem.Unavailable, "", "no session")
				}
				if node == s.empty {
					return notFoundOrder{}, nil
				}
				return acceptedOrder{}, nil
			},
		})
		ctx, cancel := context.WithCancel(context.Background())
		var wg sync.WaitGroup
		defer wg.Wait()
		defer cancel()
		wg.Go(func() { s.Run(ctx) })
		test(c, s)
	})
}

func (s *storage) count(order string) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(slices.DeleteFunc(slices.Clone(s.orders), func(o string) bool { return o != order }))
}

func (s *storage) request(a *berthv1.Alloc) *berthv1.OpenVolumeRequest {
	return &berthv1.OpenVolumeRequest{NodeId: a.GetNodeId(), AllocId: a.GetId(), Name: a.GetAssignment().GetVolumes()[0].GetName()}
}

func (s *storage) open(a *berthv1.Alloc) error {
	_, err := s.OpenVolume(context.Background(), s.request(a))
	return err
}

func perInstance(pool string, mib uint64) func(*berthv1.Job) {
	return func(j *berthv1.Job) {
		j.Groups[0].Volumes = []*berthv1.VolumeRequest{{Name: "data", PerInstance: &berthv1.VolumeSpec{Pool: pool, SizeMib: mib}}}
	}
}

func explained(c *cluster, job string) string {
	var text strings.Builder
	for e := range c.store.View().Evaluations("") {
		if e.GetJob() == job && e.GetStatus() == berthv1.Evaluation_blocked {
			fmt.Fprint(&text, e.GetGroups())
		}
	}
	return text.String()
}

func TestPoolVolumeHasOneWriter(t *testing.T) {
	withStorage(t, true, func(c *cluster, s *storage) {
		c.register(newJob("db", 3, 100, perInstance("fast", 400)))
		c.settle(3 * time.Second)
		if why := explained(c, "db"); c.running("db") != 2 || !strings.Contains(why, "has 200 MiB left") {
			t.Errorf("two of three volumes fit the pool, but:\n%s%s", c.describe("db"), why)
		}
		c.register(newJob("other", 1, 7900, claiming("named", "data-0", ""))) // it fits only on the empty node
		c.settle(time.Second)
		if why := explained(c, "other"); c.running("other") != 0 || !strings.Contains(why, "in use by db.g[0]") {
			t.Errorf("a second writer was not blocked:\n%s%s", c.describe("other"), why)
		}
		c.stop("db", true)
		c.settle(time.Second)
		if c.running("other") != 1 {
			t.Errorf("the released volume was not claimed:\n%s", explained(c, "other"))
		}
	})
}

func TestLocalVolumesShareTheDisk(t *testing.T) {
	withStorage(t, true, func(c *cluster, s *storage) {
		c.register(newJob("db", 3, 100, perInstance("", 6000)))
		c.settle(3 * time.Second)
		c.register(newJob("big", 1, 100, func(j *berthv1.Job) { j.Groups[0].DiskMib = 5000 }))
		c.settle(time.Second)
		if c.on("n1", "db") != 1 || c.on("n2", "db") != 1 || c.running("big") != 0 || !strings.Contains(explained(c, "db"), "has no space") {
			t.Errorf("each node has space for one volume and nothing else, but:\n%s%s%s", c.describe("db"), c.describe("big"), explained(c, "db"))
		}
	})
}

func TestNewVolumeLeavesOtherInstancesTheirNodes(t *testing.T) {
	for _, node := range []string{"n1", "n2"} {
		withStorage(t, true, func(c *cluster, s *storage) {
			if _, err := s.Create(context.Background(), "default", "data-1", &berthv1.VolumeSpec{SizeMib: 100}, c.store.View().Node(nodeID(node)), false); err != nil {
				t.Fatal(err)
			}
			c.settle(3 * time.Second)
			c.register(newJob("db", 2, 5000, perInstance("", 100))) // a node has the CPU for one instance
			c.settle(3 * time.Second)
			if c.running("db") != 2 {
				t.Errorf("with data-1 on %s, both instances fit, but:\n%s%s", node, c.describe("db"), explained(c, "db"))
			}
		})
	}
}

func TestSilentWriter(t *testing.T) {
	for _, stateful := range []*berthv1.Stateful{nil, {}} {
		for _, fences := range []bool{true, false} {
			withStorage(t, fences, func(c *cluster, s *storage) {
				c.register(newJob("db", 1, 100, perInstance("fast", 400), func(j *berthv1.Job) { j.Groups[0].Stateful = stateful }))
				c.settle(3 * time.Second)
				old := c.allocs("db")[0]
				if err := s.open(old); err != nil {
					t.Fatal(err)
				}
				c.setNode(old.GetNodeName(), berthv1.Node_down)
				if c.settle(20 * time.Second); len(c.allocs("db")) != 1 || s.count("fence") > 0 {
					t.Fatalf("the writer was replaced within the margin:\n%s", c.describe("db"))
				}
				c.settle(12 * time.Minute)
				next := slices.DeleteFunc(c.allocs("db"), func(a *berthv1.Alloc) bool { return a.GetId() == old.GetId() })
				if !fences {
					if why := explained(c, "db"); len(next)+s.count("fence") > 0 || !strings.Contains(why, "berth alloc stop -force") {
						t.Errorf("without a fence, the instance must wait and say why:\n%s%s", c.describe("db"), why)
					}
					return
				}
				if len(next) != 1 || s.count("fence") < 3 || s.open(next[0]) != nil || !problem.Is(s.open(old), problem.Conflict) || c.store.View().Alloc(old.GetId()).Wanted() {
					t.Fatalf("want a successor and a renewed fence; got %d fence orders and:\n%s", s.count("fence"), c.describe("db"))
				}
				// A forced stop is no proof that the node has closed the volume.
				forced := &berthv1.AllocChange{AllocId: old.GetId(), Status: berthv1.Alloc_failed.Enum()}
				c.must(&berthv1.LogEntry{Fact: &berthv1.LogEntry_Plan{Plan: &berthv1.Plan{Changes: []*berthv1.AllocChange{forced}}}})
				c.settle(time.Second)
				c.setNode(old.GetNodeName(), berthv1.Node_ready)
				if c.settle(10 * time.Second); s.count("unfence") > 0 {
					t.Error("the fence was lifted before the node had closed the volume")
				}
				s.CloseVolume(context.Background(), s.request(old))
				c.settle(time.Second)
				if writers := volumerules.Find(c.store.View(), "default", "data-0").GetState().GetWriters(); s.count("unfence") != 1 || len(writers) != 1 {
					t.Errorf("after the close: %d unfence orders, writers %v", s.count("unfence"), writers)
				}
			})
		}
	}
}

// A node that has rebooted has no record of the volume, so it only reports the allocation's exit.
func TestReportedExitLiftsFence(t *testing.T) {
	withStorage(t, true, func(c *cluster, s *storage) {
		c.register(newJob("db", 1, 100, perInstance("fast", 400)))
		c.settle(3 * time.Second)
		old := c.allocs("db")[0]
		if err := s.open(old); err != nil {
			t.Fatal(err)
		}
		c.setNode(old.GetNodeName(), berthv1.Node_down)
		if c.settle(time.Minute); s.count("fence") != 1 || s.count("unfence") > 0 {
			t.Fatalf("got %d fence and %d unfence orders while the node is down", s.count("fence"), s.count("unfence"))
		}
		c.setNode(old.GetNodeName(), berthv1.Node_ready)
		c.settle(10 * time.Second)
		if w := volumerules.WriterOf(volumerules.Find(c.store.View(), "default", "data-0"), old.GetId()); w != nil || s.count("unfence") != 1 {
			t.Errorf("after the exit: %d unfence orders, writer %v", s.count("unfence"), w)
		}
	})
}

// If the destination of a move goes silent, the instance that waited there runs where its volume is.
func TestMoveToSilentNode(t *testing.T) {
	withStorage(t, true, func(c *cluster, s *storage) {
		s.mu.Lock()
		s.unanswered = "receive"
		s.mu.Unlock()
		node := func(name string) *berthv1.Node { return c.store.View().Node(nodeID(name)) }
		v, err := s.Create(context.Background(), "default", "data", &berthv1.VolumeSpec{SizeMib: 100}, node("n1"), false)
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		if _, err := s.Update(ctx, v, volumes.Change{Node: node("n2")}); !problem.Is(err, problem.Timeout) {
			t.Fatalf("the move must not finish: %v", err)
		}
		c.register(newJob("db", 1, 100, claiming("named", "data", "")))
		if c.settle(3 * time.Second); c.on("n2", "db") != 1 {
			t.Fatalf("the instance does not wait at the destination:\n%s%s", c.describe("db"), explained(c, "db"))
		}
		c.setNode("n2", berthv1.Node_down)
		if c.settle(10 * time.Minute); c.on("n1", "db") != 1 {
			t.Errorf("the instance has not returned to its volume:\n%s%s", c.describe("db"), explained(c, "db"))
		}
	})
}

// After the restore of an older cluster snapshot, the destination of a move may have the only copy.
func TestMoveOfMissingVolumeDestroysNothing(t *testing.T) {
	withStorage(t, true, func(c *cluster, s *storage) {
		ctx, view := context.Background(), c.store.View()
		v, err := s.Create(ctx, "default", "data", &berthv1.VolumeSpec{SizeMib: 100}, view.Node(nodeID("n1")), false)
		if err != nil {
			t.Fatal(err)
		}
		s.mu.Lock()
		s.empty = nodeID("n1")
		s.mu.Unlock()
		_, err = s.Update(ctx, v, volumes.Change{Node: view.Node(nodeID("n2"))})
		c.settle(time.Minute)
		if left := volumerules.Stored(c.store.View(), v).GetState().GetLeftovers(); err == nil || s.count("destroy") > 0 || len(left) > 0 {
			t.Errorf("the move returned %v, sent %d destroy orders and left %v", err, s.count("destroy"), left)
		}
	})
}

func TestScheduledSnapshotsAndRecycleBin(t *testing.T) {
	withStorage(t, true, func(c *cluster, s *storage) {
		ctx := context.Background()
		spec := &berthv1.VolumeSpec{Pool: "fast", SizeMib: 100, Encrypted: true, Snapshot: &berthv1.SnapshotPolicy{Schedule: "* * * * *", Keep: 2}}
		v, err := s.Create(ctx, "default", "data", spec, nil, false)
		if err != nil || volumerules.Key(v) == nil {
			t.Fatalf("created %v: %v", v, err)
		}
		c.settle(5*time.Minute + 20*time.Second)
		if kept := volumerules.Stored(c.store.View(), v).GetState().GetSnapshots(); len(kept) != 2 || s.count("snapshot") != 5 || s.count("delete_snapshot") != 3 {
			t.Errorf("took %d snapshots in five minutes, and kept %v", s.count("snapshot"), kept)
		}
		if _, err := s.Delete(ctx, v, false, false); err != nil {
			t.Fatal(err)
		}
		deleted := volumerules.Stored(c.store.View(), v)
		if c.settle(time.Minute); deleted.GetState().GetExpireTime() == nil || volumes.Distrust(deleted, berthv1.FeatureLevel()).GetState().GetExpireTime() != nil || s.count("destroy") > 0 {
			t.Errorf("a deleted volume is kept for a time, and after a restore indefinitely: %v", deleted)
		}
		if _, err := s.Delete(ctx, deleted, true, false); err != nil || s.count("destroy") != 1 || volumerules.Stored(c.store.View(), v) != nil {
			t.Errorf("the purge sent %d orders: %v", s.count("destroy"), err)
		}
	})
}
