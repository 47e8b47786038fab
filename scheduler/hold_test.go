package scheduler

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (c *cluster) hold(spec string) *Hold { return c.f.HoldCapacity(c.asks(spec), c.on, epoch) }

func TestHoldCollectsFreedCapacity(t *testing.T) {
	c := newCluster(t, "node a; cell 4x1 400")
	c.mustStart("one", "two", "three")
	const gang = "gang gang count=4"
	h := c.hold(gang)
	if !h.Valid() || h.Progressed() || h.Waiting() != 3 || !h.Start().IsZero() || !slices.Equal(h.Nodes(), []string{"id-a"}) {
		t.Fatalf("hold: %+v", h)
	}
	for _, job := range []string{"one", "two", "three"} {
		if c.exit(job); c.start("small") > 0 || !h.Progressed() {
			t.Fatalf("the hold did not keep what %s freed", job)
		}
	}
	_, unplaced := Place(c.f, c.asks("small"))
	if failed := unplaced[0].Explanation.GetFailed()[0]; failed.GetCheck() != "held" || !strings.Contains(failed.GetDetail(), "default/gang") {
		t.Errorf("explanation: %v", failed)
	}
	h.Suspend(func() { c.mustStart(gang) })
	h.Release()
	h.Release()
	c.exit("gang")
	c.mustStart("small count=4")
}

func TestHoldIsNotBlamedForAGangThatNeverFits(t *testing.T) {
	c := newCluster(t, "node a; cell 4x1 400")
	c.mustStart("one")
	c.hold("head gang count=4")
	for spec, want := range map[string]string{"small gang count=2": checkHeld, "huge gang count=5": "gang"} {
		_, unplaced := PlaceGang(c.f, c.asks(spec))
		e := unplaced[0].Explanation
		never := slices.ContainsFunc(e.GetRemedies(), func(r string) bool { return strings.Contains(r, "even if the nodes were empty") })
		if len(e.GetFailed()) != 1 || e.GetFailed()[0].GetCheck() != want || never != (want == "gang") {
			t.Errorf("%s: %v", spec, e)
		}
	}
	if !c.f.CanEverFit(c.asks("head gang count=4")) {
		t.Error("the explanations left placements in the empty fleet")
	}
}

func TestHoldCoversOnlyWhatIsNeeded(t *testing.T) {
	c := newCluster(t, "node a; cell 8x1 1000; device g0 gpu; device g1 gpu")
	c.mustStart("train device=gpu,1 cpu=6000 port=80")
	h := c.hold("large device=gpu,2 cores=4 port=80 port=81")
	for _, blocked := range []string{"gpu device=gpu,1", "port port=81"} {
		if c.start(blocked) > 0 {
			t.Errorf("%s took held capacity", blocked)
		}
	}
	c.mustStart("memory mem=700")
	c.exit("train")
	if n := c.start("cpu cpu=1000 mem=1 count=8"); n != 3 {
		t.Errorf("%d of the 3 cores that the hold does not need were used", n)
	}
	h.Suspend(func() { c.mustStart("large device=gpu,2 cores=4 port=80 port=81") })
}

func TestNoHoldIfJobCannotFit(t *testing.T) {
	c := newCluster(t, "node a meta.rack=a; cell 4x1 400", "node b meta.rack=b; cell 4x1 400")
	c.quota("team", 100, false)
	c.mustStart("service endless nodes=a,b", "batch ns=team")
	for spec, ever := range map[string]bool{
		"large mem=500": false, "gang gang count=9": false, "gang gang count=5" + oneRack: false, "pool pool=other": false,
		"quota ns=team mem=200": false, "quota ns=team": true, "behind-services mem=400 count=99": true,
	} {
		if h, got := c.hold(spec), c.f.CanEverFit(c.asks(spec)); h != nil || got != ever {
			t.Errorf("%s: hold %v, CanEverFit %v", spec, h, got)
		}
	}
	c.run("node c")
	c.run("cell 4x1 500")
	if c.flush(); !c.f.CanEverFit(c.asks("large mem=500")) || c.f.Capacity().MemoryMiB != 1300 {
		t.Errorf("a new node is not counted: %+v", c.f.Capacity())
	}
	if c.f.RemoveNode("id-c"); c.f.CanEverFit(c.asks("large mem=500")) || c.f.Capacity().MemoryMiB != 800 {
		t.Errorf("a removed node is counted: %+v", c.f.Capacity())
	}
}

func TestHoldWaitsForTheEarliestDeadlines(t *testing.T) {
	c := newCluster(t, "node a; cell 4x1 200", "node b; cell 4x1 200", "node c; cell 4x1 200")
	c.mustStart("unknown mem=200 nodes=a", "late mem=200 runs=900 nodes=b", "soon runs=30 nodes=c", "sooner runs=10 nodes=c")
	h := c.hold("large mem=200")
	if !slices.Equal(h.Nodes(), []string{"id-c"}) || !h.Start().Equal(epoch.Add(30*time.Second)) {
		t.Fatalf("hold on %v until %v", h.Nodes(), h.Start())
	}
	if second := c.hold("second mem=200"); !slices.Equal(second.Nodes(), []string{"id-b"}) {
		t.Errorf("the second hold is on %v", second.Nodes())
	}
}

func TestRenewHold(t *testing.T) {
	c := newCluster(t, "node a; cell 4x1 200", "node b; cell 4x1 200")
	c.mustStart("a1 nodes=a runs=10", "a2 nodes=a runs=20", "b1 mem=200 nodes=b runs=900")
	h := c.hold("large mem=200")
	if c.exit("a1"); c.f.RenewHold(h, c.on, epoch) != h {
		t.Fatal("a good hold was replaced")
	}
	h.Suspend(func() { c.mustStart("urgent endless") })
	h = c.f.RenewHold(h, c.on, epoch)
	if !slices.Equal(h.Nodes(), []string{"id-b"}) || !h.Progressed() {
		t.Fatalf("after a service took the capacity, the hold is on %v", h.Nodes())
	}
	down := proto.CloneOf(c.nodes["b"])
	down.Status = berthv1.Node_down
	if _, err := c.f.UpsertNode(down); err != nil || h.Valid() {
		t.Fatalf("the hold is valid on a node that is down (%v)", err)
	}
	c.f.RemoveNode("id-b")
	if h = c.f.RenewHold(h, c.on, epoch); h != nil || len(c.f.holds) > 0 {
		t.Fatalf("hold %v, in the fleet %v", h, c.f.holds)
	}
}

func TestHoldWays(t *testing.T) {
	fleet := func() *cluster {
		c := newCluster(t, "node a; cell 4x1 400")
		c.mustStart("low prio=10 mem=200 runs=900")
		return c
	}
	c, other := fleet(), fleet()
	const high = "high prio=90 mem=300"
	h := c.f.HoldWays(c.asks(high), c.preempt(high), epoch)
	if h.CopyTo(other.f); !h.Start().Equal(epoch) {
		t.Errorf("the hold permits backfill until %v", h.Start())
	}
	for _, c := range []*cluster{c, other} {
		if c.exit("low"); c.f.Free("id-a").MemoryMiB != 100 {
			t.Errorf("free after the victim exited: %+v", c.f.Free("id-a"))
		}
	}
}

// However many other jobs arrive, the job fits once its blockers have exited, and the hold leaves
// no trace.
func TestHoldPreventsStarvation(t *testing.T) {
	shapes := []string{"cpu=700", "cores=1", "threads=3", "mem=450", "device=gpu,1", "device=gpu,1 share=400", "port=80", "pages=30", "disk=600"}
	rapid.Check(t, func(rt *rapid.T) {
		draw := func() string {
			return strings.Join(rapid.SliceOfN(rapid.SampledFrom(shapes), 1, 2).Draw(rt, "shape"), " ")
		}
		var script []string
		for i := range rapid.IntRange(1, 3).Draw(rt, "nodes") {
			script = append(script, fmt.Sprintf("node n%d disk=2000; cell 2x2 600 pages=50; cell 2x2 600 pages=50; device g0 gpu shareable; device g1 gpu shareable cell=1", i))
		}
		c, jobs := newCluster(t, script...), 0
		empty := formatFleet(c.world)
		flood := func() {
			for range 6 {
				jobs++
				c.start(fmt.Sprintf("job%d count=2 %s", jobs, draw()))
			}
		}
		flood()
		head := fmt.Sprintf("head gang count=%d %s", rapid.IntRange(1, 4).Draw(rt, "count"), draw())
		h := c.hold(head)
		if (h != nil) != c.f.CanEverFit(c.asks(head)) {
			rt.Fatalf("hold %v disagrees with CanEverFit", h)
		}
		for _, holder := range slices.Clone(c.running) {
			if c.f.isAwaited(holder.Alloc) {
				c.exit(holder.Alloc.GetId())
				flood()
			}
		}
		h.Release()
		if h != nil && c.start(head) == 0 {
			rt.Fatalf("the job does not fit:\n%s", formatFleet(c.world))
		}
		if c.exit(""); formatFleet(c.world) != empty {
			rt.Fatalf("the fleet is not empty:\n%s", formatFleet(c.world))
		}
	})
}
