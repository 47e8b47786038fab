package remediation

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/fleet/fleetkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/fleet/nodeops"
)

func TestHealthyNodesAreOnlyCounted(t *testing.T) {
	inFleet(t, 50, ladder, func(f *fleet) {
		term := &term{Controller: f.controller}
		check := func(want string) {
			in, _, err := term.input(f.t.Context())
			f.must(err)
			f.equal([]any{len(in.Nodes), in.Omitted}, want)
		}
		check("[0 {50 map[p:50]}]")
		policy := term.census.policies[0]
		f.set(7, broken(restart))
		f.pass(1)
		check("[1 {49 map[p:49]}]")
		f.set(7, healed)
		check("[1 {49 map[p:49]}]") // its incident is still active
		f.pass(30)
		check("[0 {50 map[p:50]}]")
		if term.census.policies[0] != policy {
			f.t.Error("the change of a node rebuilt the census")
		}
	})
}

func TestCensusDecidesLikeAScan(t *testing.T) {
	store, random := state.NewSized(4), rand.New(rand.NewPCG(1, 2)) // some steps overrun the history
	records, c := &Records{Ops: nodeops.Ops{Store: store}}, &census{}
	pick := func(n int) string { return fmt.Sprint(random.IntN(n)) }
	change := func(tx *state.Tx) {
		n := &berthv1.Node{Id: pick(20), Name: pick(20), Pool: pick(2), Status: berthv1.Node_ready}
		switch random.IntN(12) {
		case 0:
			tx.DeleteNode(n.GetId())
			return
		case 1:
			tx.PutResource(&berthv1.Resource{Kind: fleetkind.Remediation.Name, Name: pick(2), Spec: resource.Encode(&berthv1.Remediation{
				Pool: pick(2), MaxFaultyPercent: 25, Rules: []*berthv1.RemediationRule{{Conditions: []string{fault, berthv1.ConditionNodeSilent}}},
			})})
		case 2:
			tx.PutResource(&berthv1.Resource{Kind: Kind, Name: "1", Spec: resource.Encode(&berthv1.Incident{Id: 1, NodeId: pick(20), NodeName: pick(20)})})
		case 3, 4:
			n.Status = berthv1.Node_down
		case 5:
			n.Conditions = []*berthv1.NodeCondition{{Type: fault}}
		case 6:
			n.Eligibility = berthv1.Node_ineligible
		}
		tx.PutNode(n)
	}
	for step := range 300 {
		for range 1 + random.IntN(5) {
			store.Update(store.Revision()+1, time.Now(), change)
		}
		in, view := c.read(records)
		scan, _ := new(census).read(records)
		if fmt.Sprint(in.Omitted.InService, in.Nodes) != fmt.Sprint(scan.Omitted.InService, scan.Nodes) {
			t.Fatalf("step %d: got %v, want %v", step, in, scan)
		}
		scan.Nodes, scan.Omitted = slices.Collect(view.Nodes("")), Tally{}
		if got, want := fmt.Sprint(Decide(in)), fmt.Sprint(Decide(scan)); got != want {
			t.Fatalf("step %d:\ngot  %s\nwant %s", step, got, want)
		}
	}
}
