package network

import (
	"fmt"
	"slices"
	"testing"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestOpenNetworks(t *testing.T) {
	store, allocs := state.New(), 0
	store.Update(1, time.Unix(1, 0), func(tx *state.Tx) {
		tx.PutNode(&berthv1.Node{Id: "n", Attributes: map[string]string{"network.bridge": berthv1.NetworkReady}})
		put := func(name string, tenant bool, driver string, g *berthv1.Group, addresses ...string) {
			allocs++
			g.Name, g.Tasks = "g", []*berthv1.Task{{Name: "t", Driver: driver}}
			tx.PutJob(&berthv1.Job{Namespace: "shop", Name: name, ByTenant: tenant, Groups: []*berthv1.Group{g}})
			tx.PutAlloc(&berthv1.Alloc{
				Id: fmt.Sprintf("00000000-0000-4000-8000-%012d", allocs), Namespace: "shop", Job: name, Group: "g", NodeId: "n", Status: berthv1.Alloc_running,
				Tasks: []*berthv1.TaskState{{Task: "t", Phase: berthv1.TaskState_started, Addresses: addresses}},
			})
		}
		bridge, host := &berthv1.Network{Mode: berthv1.NetworkBridge}, &berthv1.Network{Mode: berthv1.NetworkHost}
		put("a-bridged", true, "container", &berthv1.Group{Network: bridge})
		put("b-exec", true, "exec", &berthv1.Group{})
		put("c-vm", true, "qemu", &berthv1.Group{})
		put("d-container", false, "container", &berthv1.Group{})
		put("enforced", true, "container", &berthv1.Group{Network: bridge, EnforceEgress: true})
		put("routed", true, "qemu", &berthv1.Group{EnforceEgress: true}, "10.212.0.2")
		put("chosen", false, "container", &berthv1.Group{Network: host})
		put("operator", false, "exec", &berthv1.Group{})
	})
	r := &feature.Report{View: store.View()}
	findOpenNetworks(r)
	var got []string
	for _, p := range r.Problems {
		got = append(got, p.Name+" "+p.Check)
	}
	if want := []string{"a-bridged egress", "b-exec network-grant", "c-vm user-network", "c-vm egress", "d-container host-network"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
