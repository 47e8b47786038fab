package network

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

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
		put("resubmitted", false, "exec", &berthv1.Group{})
		tx.PutToken(&berthv1.Token{Id: "ci", Policies: []string{"developer:shop"}})
		job := proto.CloneOf(tx.Job("shop", "resubmitted"))
		job.CreatedBy = &berthv1.Author{Id: "token:ci"}
		tx.PutJob(job)
	})
	r := &feature.Report{View: store.View()}
	findOpenNetworks(r)
	var got []string
	for _, p := range r.Problems {
		got = append(got, p.Name+" "+p.Check)
	}
	if want := []string{"a-bridged egress", "b-exec network-grant", "c-vm user-network", "c-vm egress", "d-container host-network", "resubmitted network-grant"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestSharedBridges(t *testing.T) {
	store, upgrade := state.New(), time.Unix(100, 0)
	store.Update(1, upgrade, func(tx *state.Tx) {
		for i, c := range []struct {
			namespace, node string
			start           int64
			restarts        uint32
		}{{"a-old", "n1", 50, 0}, {"b-restarted", "n1", 150, 1}, {"new", "n1", 150, 0}, {"alone", "n2", 50, 0}} {
			tx.PutNode(&berthv1.Node{Id: c.node, Attributes: map[string]string{"agent.isolates_since": upgrade.Format(time.RFC3339)}})
			tx.PutJob(&berthv1.Job{Namespace: c.namespace, Name: "web", Groups: []*berthv1.Group{{Name: "g", Network: &berthv1.Network{Mode: berthv1.NetworkBridge}}}})
			tx.PutAlloc(&berthv1.Alloc{
				Id: fmt.Sprintf("00000000-0000-4000-8000-%012d", i), Namespace: c.namespace, Job: "web", Group: "g", NodeId: c.node,
				Status: berthv1.Alloc_running, CreateTime: timestamppb.New(time.Unix(40, 0)),
				Tasks: []*berthv1.TaskState{{Phase: berthv1.TaskState_started, StartTime: timestamppb.New(time.Unix(c.start, 0)), Restarts: c.restarts}},
			})
		}
	})
	r := &feature.Report{View: store.View()}
	findSharedBridges(r)
	var got []string
	for _, p := range r.Problems {
		got = append(got, p.Namespace)
	}
	if want := []string{"a-old", "b-restarted"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
