package dispatch

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/core/resource/resourcetest"
	"github.com/berthd/berth/internal/storage/storagekind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (w *world) changeWidget(name string, c *berthv1.ResourceChanged) {
	w.t.Helper()
	c.Ref = resourcetest.Widget.Ref("default", name)
	w.propose(func(e *berthv1.LogEntry) { e.Fact = &berthv1.LogEntry_ResourceChanged{ResourceChanged: c} })
}

func (w *world) setWidget(name, option string) {
	w.changeWidget(name, &berthv1.ResourceChanged{Change: &berthv1.ResourceChanged_Set{Set: &berthv1.ResourceSpecSet{
		Spec: resource.Encode(&berthv1.NetworkDNS{Options: []string{option}}), Finalizers: resourcetest.Widget.Controllers,
	}}})
}

func (w *world) assignWidget(name string, nodes ...string) {
	w.changeWidget(name, &berthv1.ResourceChanged{Change: &berthv1.ResourceChanged_Status{Status: &berthv1.ResourceStatus{NodeIds: nodes}}})
}

func (w *world) dialForResources(id string) *client {
	c := w.greet("s2", &berthv1.Hello{Node: testNode(id), Protocol: maxProtocol, WantsResources: true})
	c.assignments()
	return c
}

// wantResources checks the next message, which it formats as "complete +NAME@GENERATION -NAME".
func (c *client) wantResources(want string) {
	c.t.Helper()
	u := c.recv().GetResources()
	var got []string
	for _, r := range u.GetResources() {
		if got = append(got, fmt.Sprintf("+%s@%d", r.GetName(), r.GetGeneration())); len(r.GetStatus().GetNodeIds()) > 0 {
			c.t.Errorf("%s lists nodes", r.GetName())
		}
	}
	for _, ref := range u.GetRemoved() {
		got = append(got, "-"+ref.GetName())
	}
	if slices.Sort(got); u.GetComplete() {
		got = slices.Insert(got, 0, "complete")
	}
	if text := strings.Join(got, " "); text != want {
		c.t.Fatalf("received %q, want %q", text, want)
	}
}

func TestAgentReceivesOnlyItsResources(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := newWorld(t)
		for i := range 2000 {
			w.setWidget(fmt.Sprint("w", i), "a")
			w.assignWidget(fmt.Sprint("w", i), fmt.Sprint("n", i%1000))
		}
		w.assignWidget("w0", "n1", berthv1.EveryNode)
		synctest.Wait()
		old := w.dial("s2", testNode("n3"))
		old.assignments()
		n1, n2 := w.dialForResources("n1"), w.dialForResources("n2")
		n1.wantResources("complete +w0@1 +w1001@1 +w1@1")
		n2.wantResources("complete +w0@1 +w1002@1 +w2@1")

		w.setWidget("w500", "b")
		w.assignWidget("w1", "n1", "n2") // no change for n1
		n2.wantResources("+w1@1")
		w.setWidget("w0", "b")
		n1.wantResources("+w0@2")
		n2.wantResources("+w0@2")
		w.assignWidget("w0", "n1")
		n2.wantResources("-w0")
		w.changeWidget("w1001", &berthv1.ResourceChanged{Change: &berthv1.ResourceChanged_Delete{Delete: true}})
		n1.wantResources("+w1001@1")
		w.changeWidget("w1001", &berthv1.ResourceChanged{Change: &berthv1.ResourceChanged_Finalized{Finalized: resourcetest.Controller}})
		n1.wantResources("-w1001")

		w.place("n3", 1)
		if m := old.recv(); m.GetAssignments() == nil {
			t.Errorf("an agent that asked for no resources received %v", m)
		}
	})
}

func TestLargeResourceUpdateIsSplit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := newWorld(t)
		const count = 100
		for i := range count {
			w.setWidget(fmt.Sprint("w", i), strings.Repeat("x", 30<<10))
			w.assignWidget(fmt.Sprint("w", i), "n1")
		}
		c, parts, received := w.dialForResources("n1"), 0, 0
		for more := true; more; parts++ {
			u := c.recv().GetResources()
			more, received = u.GetMore(), received+len(u.GetResources())
		}
		if parts != 3 || received != count {
			t.Errorf("%d resources in %d parts, want %d in 3", received, parts, count)
		}
	})
}

func TestAgentsGetNoPoolUsage(t *testing.T) {
	r := &berthv1.Resource{Kind: storagekind.StoragePool.Name, Status: &berthv1.ResourceStatus{
		Details: resource.Encode(&berthv1.StoragePoolStatus{CapacityMib: 3, UsedMib: 1, ProvisionedMib: 2, HostIds: map[string]uint32{"n": 1}}),
	}}
	if got := forAgent(r).GetStatus().GetDetails().GetFields(); len(got) != 1 || got["host_ids"] == nil || storagekind.PoolStatus(r).GetUsedMib() != 1 {
		t.Errorf("an agent gets %v of %v", got, r)
	}
}
