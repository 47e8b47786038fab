package scheduler

import (
	"fmt"
	"testing"

	"pgregory.net/rapid"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// placementGroupJob returns a job in placement group "all", with a constraint or an affinity.
func placementGroupJob(name string, service bool, constraints []*berthv1.Constraint, affinities ...*berthv1.Affinity) *berthv1.Job {
	job := &berthv1.Job{Name: name, Namespace: "default", Type: berthv1.Job_batch, Groups: []*berthv1.Group{{Name: "vm", Constraints: constraints, Affinities: affinities,
		Tasks: []*berthv1.Task{{Name: "main", Driver: "exec", Resources: &berthv1.Resources{CpuMilli: 1000, MemoryMib: 10}}}}}}
	if service {
		job.Type = berthv1.Job_service
	}
	return job
}

// placementGroupWorld is a fleet of racks on which members of a placement group start and stop.
type placementGroupWorld struct {
	*world
	rackOf map[string]string // empty if unset
	live   []Placement
	of     []*Group
}

func newPlacementGroupWorld(t *rapid.T) *placementGroupWorld {
	w := &placementGroupWorld{world: &world{f: NewFleet()}, rackOf: map[string]string{}}
	w.f.Verify(true)
	racks := rapid.IntRange(1, 4).Draw(t, "racks")
	for i := range rapid.IntRange(1, 9).Draw(t, "nodes") {
		n := &berthv1.Node{Id: fmt.Sprintf("n%d", i), Name: fmt.Sprintf("n%d", i), Status: berthv1.Node_ready,
			Drivers: []*berthv1.DriverInfo{{Name: "exec", Healthy: true}}, Attributes: map[string]string{},
			Hardware: &berthv1.Hardware{Cells: []*berthv1.Cell{{MemoryMib: 1000, Cores: []string{"0", "1", "2"}}}}}
		w.rackOf[n.GetId()] = ""
		if rapid.IntRange(0, 9).Draw(t, "nowhere") > 0 {
			w.rackOf[n.GetId()] = fmt.Sprint(i % racks)
			n.Attributes["node.rack"] = w.rackOf[n.GetId()]
		}
		if _, err := w.f.UpsertNode(n); err != nil {
			t.Fatal(err)
		}
	}
	return w
}

// perRack counts each rack's members, and its nodes with free capacity.
func (w *placementGroupWorld) perRack() (members, room map[string]int) {
	members, room = map[string]int{}, map[string]int{}
	on := map[string]int{}
	for _, p := range w.live {
		members[w.rackOf[p.NodeID]]++
		on[p.NodeID]++
	}
	for id, rack := range w.rackOf {
		if on[id] < 3 {
			room[rack]++
		}
	}
	return members, room
}

// churn places and releases one instance at a time. check gets the previous counts and the chosen
// rack.
func (w *placementGroupWorld) churn(t *rapid.T, jobs []*berthv1.Job, check func(members, room map[string]int, rack string)) {
	var groups []*Group
	for _, job := range jobs {
		g, err := Compile(job, job.GetGroups()[0])
		if err != nil {
			t.Fatal(err)
		}
		w.f.Join(job)
		groups = append(groups, g)
	}
	for range rapid.IntRange(1, 25).Draw(t, "steps") {
		if len(w.live) > 0 && rapid.IntRange(0, 2).Draw(t, "release") == 0 {
			k := rapid.IntRange(0, len(w.live)-1).Draw(t, "which")
			w.f.Undo(w.of[k], w.live[k])
			w.live, w.of = append(w.live[:k], w.live[k+1:]...), append(w.of[:k], w.of[k+1:]...)
			continue
		}
		g := rapid.SampledFrom(groups).Draw(t, "group")
		count := rapid.SampledFrom([]int{1, 1, 3}).Draw(t, "count")
		members, room := w.perRack()
		placed, unplaced := Place(w.f, []*Ask{{Group: g, Count: count}})
		for _, p := range placed {
			w.live, w.of = append(w.live, p), append(w.of, g)
		}
		if len(unplaced) > 0 {
			requireExplained(t, w.f, unplaced[0].Explanation)
		}
		if count == 1 && len(placed) == 1 {
			check(members, room, w.rackOf[placed[0].NodeID])
		}
		if count == 1 && len(placed) == 0 {
			check(members, room, "nowhere")
		}
	}
	if n := w.f.Mismatches(); n > 0 {
		t.Fatalf("the index and the scan differ %d times", n)
	}
}

// A rack has at most two members of any jobs, and none is rejected while a rack has capacity.
func TestPlacementGroupApart(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		apart := []*berthv1.Constraint{{Attribute: "node.rack", Operator: "distinct_property", Value: "2", Among: "all"}}
		newPlacementGroupWorld(t).churn(t, []*berthv1.Job{placementGroupJob("a", true, apart), placementGroupJob("b", false, apart), placementGroupJob("c", true, apart)},
			func(members, room map[string]int, rack string) {
				open := false
				for r := range room {
					open = open || r != "" && members[r] < 2
				}
				if open != (rack != "nowhere") || rack != "nowhere" && (rack == "" || members[rack] >= 2) {
					t.Fatalf("placed in %q with %v members and room %v", rack, members, room)
				}
			})
	})
}

func TestPlacementGroupTogether(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		together := []*berthv1.Constraint{{Attribute: "node.rack", Operator: "same_property", Among: "all"}}
		newPlacementGroupWorld(t).churn(t, []*berthv1.Job{placementGroupJob("a", true, together), placementGroupJob("b", false, together)},
			func(members, room map[string]int, rack string) {
				if rack == "" || rack != "nowhere" && len(members) > 0 && members[rack] == 0 {
					t.Fatalf("placed in %q with %v members", rack, members)
				}
			})
	})
}

// A same_property affinity keeps members together while there is capacity. A distinct_property one
// picks the rack with the fewest.
func TestPlacementGroupAffinity(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		together := rapid.Bool().Draw(t, "together")
		affinity := &berthv1.Affinity{Attribute: "node.rack", Operator: "distinct_property", Among: "all", Weight: 50}
		if together {
			affinity.Operator = "same_property"
		}
		newPlacementGroupWorld(t).churn(t, []*berthv1.Job{placementGroupJob("a", false, nil, affinity), placementGroupJob("b", false, nil, affinity)},
			func(members, room map[string]int, rack string) {
				for r := range room {
					switch {
					case rack == "nowhere":
						t.Fatalf("nothing placed with room %v", room)
					case r == "":
					case together && members[r] > 0 && (rack == "" || members[rack] == 0):
						t.Fatalf("placed in %q with %v members and room %v", rack, members, room)
					case !together && (rack == "" || members[r] < members[rack]):
						t.Fatalf("placed in %q with %v members and room %v", rack, members, room)
					}
				}
			})
	})
}

// A job stops counting once it leaves the placement group or is removed.
func TestLeavePlacementGroup(t *testing.T) {
	w := &world{f: NewFleet()}
	if _, err := w.f.UpsertNode(&berthv1.Node{Id: "n", Name: "n", Status: berthv1.Node_ready, Drivers: []*berthv1.DriverInfo{{Name: "exec", Healthy: true}},
		Hardware: &berthv1.Hardware{Cells: []*berthv1.Cell{{MemoryMib: 1000, Cores: []string{"0", "1", "2"}}}}}); err != nil {
		t.Fatal(err)
	}
	alone := []*berthv1.Constraint{{Operator: "distinct_hosts", Among: "all"}}
	a, b := placementGroupJob("a", true, alone), placementGroupJob("b", true, alone)
	place := func(job *berthv1.Job) (int, *berthv1.Explanation) {
		g, err := Compile(job, job.GetGroups()[0])
		if err != nil {
			t.Fatal(err)
		}
		placed, unplaced := Place(w.f, []*Ask{{Group: g, Count: 1}})
		if len(placed) == 0 {
			return 0, unplaced[0].Explanation
		}
		return 1, nil
	}
	if n, _ := place(a); n != 1 {
		t.Fatal("the first is not placed")
	}
	if n, why := place(b); n != 0 || why.GetFailed()[0].GetDetail() != "node already has an instance of placement group all" {
		t.Fatalf("%d placed: %v", n, why)
	}
	w.f.Join(placementGroupJob("a", true, nil)) // a new version
	if n, _ := place(b); n != 1 {
		t.Fatal("b does not fit although a no longer counts")
	}
}
