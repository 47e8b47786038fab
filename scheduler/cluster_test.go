package scheduler

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// cluster is a fleet whose allocations have IDs, for tests of preemption and holds.
type cluster struct {
	*world
	running []Holder
	created uint64
	budget  int // of every bounded group
}

var epoch = time.Unix(1_700_000_000, 0)

// newCluster runs transcript commands that describe nodes. Semicolons separate commands.
func newCluster(t *testing.T, script ...string) *cluster {
	c := &cluster{world: &world{t: t, f: NewFleet(), nodes: map[string]*berthv1.Node{}}}
	for line := range strings.SplitSeq(strings.Join(script, ";"), ";") {
		c.run(line)
	}
	c.flush()
	c.f.Verify(true)
	return c
}

// asks compiles "NAME OPTION...", with the options of a transcript's ask and ns=NAMESPACE.
func (c *cluster) asks(spec string) []*Ask {
	fields := strings.Fields(spec)
	o := parseOptions(append(fields[1:], "type=batch"))
	job := jobOf(c.t, fields[0], o)
	job.Namespace = o.text("ns", "default")
	return []*Ask{askOf(c.t, job, o)}
}

// start places a job and returns how many instances started. It also takes the options
// runs=SECONDS, endless and bounded.
func (c *cluster) start(spec string) int {
	asks, o := c.asks(spec), parseOptions(strings.Fields(spec)[1:])
	g := asks[0].Group
	placed, _ := Place(c.f, asks)
	for _, p := range placed {
		c.created++
		h := HolderOf(&berthv1.Alloc{Id: fmt.Sprintf("%s@%s#%03d", g.Key.Job, p.NodeName, c.created), Namespace: g.Key.Namespace, Job: g.Key.Job,
			Group: g.Key.Group, NodeId: p.NodeID, Assignment: p.Assignment, Status: berthv1.Alloc_running, CreateRevision: c.created}, g.Priority)
		if g.Gang {
			h.Gang, h.GangSize = g.Key.Job, len(placed)
		}
		if o.has("runs") {
			h.Deadline = epoch.Add(time.Duration(o.number(c.t, "runs", 0)) * time.Second)
		}
		h.Endless, h.Bounded = o.has("endless"), o.has("bounded")
		c.running = append(c.running, h)
	}
	return len(placed)
}

func (c *cluster) mustStart(specs ...string) {
	c.t.Helper()
	for _, spec := range specs {
		if n := c.start(spec); n != c.asks(spec)[0].wanted() {
			c.t.Fatalf("%s: %d instances started", spec, n)
		}
	}
}

// exit releases the allocations whose ID starts with prefix.
func (c *cluster) exit(prefix string) {
	c.running = slices.DeleteFunc(c.running, func(h Holder) bool {
		exits := strings.HasPrefix(h.Alloc.GetId(), prefix)
		if exits {
			c.f.ChangeAlloc(h.Alloc, nil)
		}
		return exits
	})
}

func (c *cluster) on(nodeID string) []Holder {
	return slices.DeleteFunc(slices.Clone(c.running), func(h Holder) bool { return h.Alloc.GetNodeId() != nodeID })
}

// preempt returns the ways of a job and checks that the trial leaves no trace.
func (c *cluster) preempt(spec string) (ways []Way) {
	c.t.Helper()
	asks, before := c.asks(spec), formatFleet(c.world)
	trial := NewTrial(c.f, c.on, func(GroupKey) int { return c.budget })
	if g := asks[0].Group; g.Gang {
		ways, _ = trial.PreemptGang(asks, g.Priority)
	} else {
		ways = trial.Preempt(asks[0], g.Priority)
	}
	if trial.Undo(); formatFleet(c.world) != before || c.f.Mismatches() > 0 {
		c.t.Fatalf("%d placements differ from a full scan; fleet after Undo:\n%s\nbefore:\n%s", c.f.Mismatches(), formatFleet(c.world), before)
	}
	return ways
}

func victimsOf(ways []Way) (victims []Holder) {
	for _, way := range ways {
		victims = append(victims, way.Victims...)
	}
	return victims
}

// wantPreemption checks the number of instances that get a way, and the sorted jobs of the victims.
func (c *cluster) wantPreemption(spec string, instances int, jobs string) {
	c.t.Helper()
	ways := c.preempt(spec)
	var got []string
	for _, v := range victimsOf(ways) {
		got = append(got, v.Alloc.GetJob())
	}
	if slices.Sort(got); len(ways) != instances || strings.Join(got, " ") != jobs {
		c.t.Errorf("%s: %d instances preempt %q, want %d and %q", spec, len(ways), got, instances, jobs)
	}
}

func (c *cluster) quota(namespace string, memory uint64, borrows bool) {
	c.f.SetQuota(namespace, &berthv1.Quota{MemoryMib: memory}, slices.Values([]*berthv1.Alloc{}))
	c.f.SetBorrowing(namespace, borrows)
}
