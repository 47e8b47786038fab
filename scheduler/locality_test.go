package scheduler

import (
	"fmt"
	"maps"
	"math/bits"
	"runtime"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/durationpb"
	"pgregory.net/rapid"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// newTree returns a cluster of nodes with 4 CPUs and 400 MiB. "s/a:3" is the nodes a0 to a2, under the switch a and
// the spine s. Further options follow after a space.
func newTree(t *testing.T, switches ...string) *cluster {
	var script []string
	for _, s := range switches {
		s, more, _ := strings.Cut(s, " ")
		path, count, _ := strings.Cut(s, ":")
		spine, leaf, _ := strings.Cut(path, "/")
		for i := range int(options{"n": {count}}.number(t, "n", 0)) {
			script = append(script, fmt.Sprintf("node %s%d node.switch=%s node.spine=%s %s; cell 4x1 400", leaf, i, leaf, spine, more))
		}
	}
	return newCluster(t, script...)
}

// gang returns the asks of a gang whose members need a whole node's memory, with the options level, domains, segment and wait.
func (c *cluster) gang(spec string) []*Ask {
	o := parseOptions(strings.Fields(spec + " gang type=batch mem=400"))
	job := jobOf(c.t, "gang", o)
	if o.has("level") {
		job.Groups[0].Locality = &berthv1.Locality{Level: o.text("level", ""), MaxDomains: uint32(o.number(c.t, "domains", 0)), Segment: uint32(o.number(c.t, "segment", 0))}
		if o.has("wait") {
			job.Groups[0].Locality.Wait = durationpb.New(1e9)
		}
	}
	return []*Ask{askOf(c.t, job, o)}
}

// switchesOf returns the switch of each member in rank order, and leaves the fleet unchanged.
func (c *cluster) switchesOf(asks []*Ask) (letters string) {
	placed, _ := PlaceGang(c.f, asks)
	c.f.SortByTopology(asks, placed)
	c.f.undoAll(asks, placed)
	for _, p := range placed {
		letters += p.NodeName[:1]
	}
	return letters
}

func TestGangGetsTheSmallestSubtree(t *testing.T) {
	c := newTree(t, "s/a:4", "s/b:3", "t/c:2", "t/d:2", "u/e:1", "u/f:1", "u/g:1")
	for spec, want := range map[string]string{
		"count=2": "cc", "count=3": "bbb", "count=4": "aaaa", "count=5": "aaaab", "count=9": "aaaabbbeg", "count=15": "",
		"count=4 exclude=a0":                          "ccdd",
		"count=4 penalise=a0":                         "ccdd",
		"count=4 penalise=a0 level=switch":            "aaaa",
		"count=4 constraint=node.spine,!=,s":          "ccdd",
		"count=3 affinity=node.spine,=,u,100":         "efg",
		"count=3 mem=100 distinct":                    "bbb",
		"count=5 level=switch":                        "",
		"count=5 level=switch domains=2":              "aaaab",
		"count=9 level=switch domains=2":              "",
		"count=9 level=switch domains=3":              "aaaabbbdd",
		"count=8 level=spine":                         "",
		"count=3 level=spine":                         "bbb",
		"count=8 level=switch segment=2":              "aaaabbcc",
		"count=12 level=switch segment=2":             "",
		"count=6 level=switch segment=3":              "bbbaaa",
		"count=2 level=nvlink":                        "",
		"count=2 level=nvlink wait":                   "cc",
		"count=4 constraint=node.spine,same_property": "aaaa",
	} {
		if got := c.switchesOf(c.gang(spec)); got != want {
			t.Errorf("%s: got %q, want %q", spec, got, want)
		}
	}
	if c.f.Mismatches() > 0 {
		t.Errorf("%d placements differ from a full scan", c.f.Mismatches())
	}
}

func TestNodesWithoutAPlaceGetWork(t *testing.T) {
	c := newCluster(t, "node a0 node.rack=a; cell 4x1 400", "node a1 node.rack=a; cell 4x1 400", "node x0; cell 4x1 400", "node x1; cell 4x1 400", "node x2; cell 4x1 400")
	for spec, want := range map[string]string{"count=2": "aa", "count=3": "xaa", "count=5": "xxxaa", "count=3 level=switch domains=5": ""} {
		if got := c.switchesOf(c.gang(spec)); got != want {
			t.Errorf("%s: got %q, want %q", spec, got, want)
		}
	}
}

func TestNVLinkDomainMaySpanSwitches(t *testing.T) {
	c := newTree(t, "s/a:2 node.nvlink=x", "s/b:2 node.nvlink=x", "s/c:4")
	for spec, want := range map[string]string{"count=4": "aabb", "count=4 level=switch": "cccc", "count=4 level=nvlink segment=4": "aabb"} {
		got := []byte(c.switchesOf(c.gang(spec)))
		if slices.Sort(got); string(got) != want {
			t.Errorf("%s: got %q, want %q", spec, got, want)
		}
	}
}

// The totals of a node suggest room that a port does not leave.
func TestWrongEstimatesAreCorrected(t *testing.T) {
	c := newTree(t, "s/a:2", "s/b:2", "s/c:2", "s/d:2", "s/e:2", "s/f:3")
	c.mustStart("web mem=1 port=80 nodes=a0,b0,c0,d0,e0")
	if got := c.switchesOf(c.gang("count=2 mem=100 port=80 level=switch")); got != "ff" {
		t.Errorf("got %q", got)
	}
}

func TestGroupsOfAGangShareASwitch(t *testing.T) {
	c := newTree(t, "s/a:3", "s/b:4", "s/c:5")
	for launcher, want := range map[string]string{"mem=300": "bbbb", "mem=1": "aaaa"} {
		job := jobOf(t, "job", parseOptions(strings.Fields("type=batch "+launcher)))
		job.Gang, job.Groups = true, append(job.Groups, jobOf(t, "workers", parseOptions([]string{"count=3", "cpu=1000", "mem=300"})).GetGroups()...)
		var asks []*Ask
		for _, g := range job.GetGroups() {
			compiled, err := Compile(job, g)
			if err != nil {
				t.Fatal(err)
			}
			asks = append(asks, &Ask{Group: compiled, Count: compiled.Count})
		}
		if got := c.switchesOf(asks); got != want {
			t.Errorf("with a launcher of %s: got %q, want %q", launcher, got, want)
		}
	}
}

func TestReplacedMemberJoinsTheOthers(t *testing.T) {
	c := newTree(t, "s/a:1", "s/b:3")
	c.mustStart("gang gang mem=400 nodes=b0,b1")
	for _, spec := range []string{"count=1", "count=1 level=switch"} {
		if got := c.switchesOf(c.gang(spec)); got != "b" {
			t.Errorf("%s: got %q", spec, got)
		}
	}
	if c.mustStart("other mem=400 nodes=b2"); c.switchesOf(c.gang("count=1 level=switch")) != "" {
		t.Error("the member has left its gang's switch")
	}
}

func TestLocalityIsExplained(t *testing.T) {
	c := newTree(t, "s/a:2", "s/b:2")
	for spec, want := range map[string]string{
		"count=3 level=switch": "waiting for room for 3 instances within one switch; without waiting for its locality, the gang would start now across 2 switches",
		"count=2 level=nvlink": "no node has a known NVLink domain, which the gang's locality requires; without waiting for its locality, the gang would start now",
	} {
		_, unplaced := PlaceGang(c.f, c.gang(spec))
		if e := unplaced[0].Explanation; e.GetFailed()[0].GetDetail()+"; "+e.GetRemedies()[0] != want || c.f.CanEverFit(c.gang(spec)) {
			t.Errorf("%s: got %v", spec, e)
		}
	}
}

func TestHoldsAndPreemptionMeetTheLocality(t *testing.T) {
	c := newTree(t, "s/a:2", "s/b:2", "s/c:2", "s/d:2")
	for node, seconds := range map[string]int{"a0": 10, "a1": 9000, "b0": 20, "b1": 8000, "c0": 100, "c1": 200, "d0": 500, "d1": 900} {
		c.mustStart(fmt.Sprintf("%s mem=400 nodes=%[1]s runs=%d prio=%d", node, seconds, 1+min(seconds/100, 40)))
	}
	for spec, want := range map[string]string{
		"count=2 level=switch": "c0 c1", "count=4 level=switch domains=2": "c0 c1 d0 d1", "count=4 level=switch segment=2": "c0 c1 d0 d1",
	} {
		h := c.f.HoldCapacity(c.gang(spec), c.on, epoch)
		if got := strings.ReplaceAll(strings.Join(slices.Sorted(slices.Values(h.Nodes())), " "), "id-", ""); got != want {
			t.Errorf("%s: the hold is on %q, want %q", spec, got, want)
		}
		h.Release()
		trial := NewTrial(c.f, c.on, nil)
		ways, _ := trial.PreemptGang(c.gang(spec), 50)
		trial.Undo()
		var victims []string
		for _, v := range victimsOf(ways) {
			victims = append(victims, v.Alloc.GetJob())
		}
		if slices.Sort(victims); strings.Join(victims, " ") != want {
			t.Errorf("%s: the victims are %q, want %q", spec, victims, want)
		}
	}
}

func TestSmallJobsFillPartlyUsedSwitches(t *testing.T) {
	c := newTree(t, "s/a:4", "s/b:4", "s/c:4")
	c.mustStart("first mem=400 nodes=c0", "one mem=400", "two mem=200 count=4", "three mem=400 count=2")
	var used []string
	for _, h := range c.running {
		used = append(used, h.Alloc.GetNodeId()[3:4])
	}
	if got := strings.Join(used, ""); got != "ccccccaa" || c.f.Mismatches() > 0 {
		t.Errorf("the jobs run under %q, with %d mismatches", got, c.f.Mismatches())
	}
}

// The oracle tries every set of free nodes.
func TestLocalityMatchesBruteForce(t *testing.T) {
	rapid.Check(t, func(r *rapid.T) {
		var switches []string
		for i := range rapid.IntRange(1, 4).Draw(r, "switches") {
			switches = append(switches, fmt.Sprintf("s%d/%c:%d", rapid.IntRange(0, 1).Draw(r, "spine"), 'a'+i, rapid.IntRange(1, 3).Draw(r, "nodes")))
		}
		c := newTree(t, switches...)
		var free []*berthv1.Node
		for _, name := range slices.Sorted(maps.Keys(c.nodes)) {
			if rapid.IntRange(0, 3).Draw(r, "busy") == 0 {
				c.mustStart(name + " mem=400 nodes=" + name)
			} else {
				free = append(free, c.nodes[name])
			}
		}
		segment, domains := rapid.IntRange(0, 2).Draw(r, "segment"), rapid.IntRange(0, 3).Draw(r, "domains")
		count := max(segment, 1) * rapid.IntRange(2, 4).Draw(r, "count")
		spec := fmt.Sprint("count=", count)
		if segment+domains > 0 {
			spec += fmt.Sprintf(" level=switch segment=%d domains=%d", segment, domains)
		}
		// span returns 0 for one switch, 1 for one spine, 2 for more, and 3 if the nodes are not a valid placement.
		span := func(nodes []*berthv1.Node) int {
			leaves, spines := map[string]int{}, map[string]bool{}
			for _, n := range nodes {
				leaves[n.DomainAt("switch")]++
				spines[n.DomainAt("spine")] = true
			}
			partial := slices.ContainsFunc(slices.Collect(maps.Values(leaves)), func(n int) bool { return n%max(segment, 1) != 0 })
			if len(nodes) != count || partial || domains > 0 && len(leaves) > domains {
				return 3
			}
			return min(len(leaves)-1, 1) + len(spines) - 1
		}
		want := 3
		for set := range uint(1) << len(free) {
			if bits.OnesCount(set) == count {
				want = min(want, span(slices.DeleteFunc(slices.Clone(free), func(n *berthv1.Node) bool { return set>>slices.Index(free, n)&1 == 0 })))
			}
		}
		placed, _ := PlaceGang(c.f, c.gang(spec))
		var got []*berthv1.Node
		for i, p := range placed {
			if got = append(got, c.nodes[p.NodeName]); segment > 0 && p.NodeName[0] != placed[i-i%segment].NodeName[0] {
				r.Fatalf("%s: rank %d is outside its segment", spec, i)
			}
		}
		if span(got) != want || want == 3 && len(got) > 0 {
			r.Fatalf("%s on %v: the span is %d, want %d", spec, switches, span(got), want)
		}
	})
}

// BenchmarkGangTopology places a gang of 256 among 10,000 nodes, of which 60% are busy, with and without their places.
func BenchmarkGangTopology(b *testing.B) {
	o := parseOptions(strings.Fields("gang type=batch count=256 cpu=8000 mem=1000 device=gpu,8"))
	var fleets [2]*Fleet
	for k := range fleets {
		w := &world{t: b, f: NewFleet(), nodes: map[string]*berthv1.Node{}}
		var busy []string
		for i := range 10_000 {
			w.run(fmt.Sprint("node ", i, []string{"", fmt.Sprintf(" node.switch=%d node.spine=%d", i/32, i/1024)}[k]))
			w.run("cell 16x2 4000")
			for d := range 8 {
				w.run(fmt.Sprint("device g", d, " gpu"))
			}
			if hashString(fmt.Sprint(i))%10 < 6 {
				busy = append(busy, fmt.Sprint("id-", i))
			}
		}
		w.flush()
		other := askOf(b, jobOf(b, "other", o), o)
		other.Nodes, fleets[k] = busy, w.f
		Place(w.f, []*Ask{other})
	}
	asks := []*Ask{askOf(b, jobOf(b, "gang", o), o)}
	var spent [2]float64
	runtime.LockOSThread()
	for round := 0; b.Loop(); round++ {
		for k, f := range fleets {
			start := cpuTime()
			placed, _ := PlaceGang(f, asks)
			if round > 0 { // the first builds the indexes
				spent[k] += float64(cpuTime() - start)
			}
			if f.undoAll(asks, placed); len(placed) != 256 {
				b.Fatalf("%d instances were placed", len(placed))
			}
		}
	}
	b.ReportMetric(spent[1]/float64(b.N), "place-cpu-ns/op")
	b.ReportMetric(spent[1]/spent[0], "x-without")
}

// A Slurm job has one ask for its first node, and one for the others.
func TestRanksOfSeveralAsksFollowTheTree(t *testing.T) {
	c := newTree(t, "s/a:2", "s/b:2")
	asks := slices.Concat(c.gang("count=1"), c.gang("count=3"))
	var placed []Placement
	for _, name := range []string{"a0", "a1", "b0", "b1"} {
		placed = append(placed, Placement{Ask: 1, NodeID: "id-" + name, NodeName: name})
	}
	placed[2].Ask = 0
	c.f.SortByTopology(asks, placed)
	var order []string
	for _, p := range placed {
		order = append(order, p.NodeName)
	}
	if want := []string{"b0", "b1", "a0", "a1"}; !slices.Equal(order, want) {
		t.Errorf("got %v, want %v", order, want)
	}
}
