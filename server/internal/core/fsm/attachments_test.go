package fsm

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/berthd/berth/internal/core/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestConflictingAttachmentsAreRefused(t *testing.T) {
	group := &berthv1.Group{Name: "g", Network: &berthv1.Network{Attachments: []*berthv1.NetworkAttach{{Network: "lan"}}}}
	alloc := func(index uint32, port, mac, address string) *berthv1.Alloc {
		return &berthv1.Alloc{
			Id: fmt.Sprintf("00000000-0000-4000-8000-%012d", index), Namespace: "default", Job: "web", Group: "g", Index: index, NodeId: "n",
			Assignment: &berthv1.Assignment{Attachments: []*berthv1.AttachmentGrant{{Network: "lan", Port: port, Mac: mac, Addresses: []string{address}}}},
		}
	}
	successor := func(previous, address string) *berthv1.Alloc {
		a := alloc(0, "p0", "m0", address)
		a.Id, a.PreviousAlloc = alloc(9, "", "", "").GetId(), previous
		return a
	}
	holder := alloc(0, "p0", "m0", "10.0.0.3/24")
	state.New().Update(1, time.Time{}, func(tx *state.Tx) {
		tx.PutResource(&berthv1.Resource{Kind: "network", Namespace: "default", Name: "lan", Spec: resource.Encode(&berthv1.TenantNetwork{Subnets: []string{"10.0.0.0/24"}})})
		tx.PutAlloc(holder)
		for _, test := range []struct {
			alloc *berthv1.Alloc
			want  string
		}{
			{alloc(1, "p1", "m1", "10.0.0.4/24"), "<nil>"},
			{successor(holder.GetId(), "10.0.0.3/24"), "<nil>"},
			{successor(holder.GetId(), "10.0.0.4/24"), "cannot change"},
			{successor("", "10.0.0.3/24"), "held by allocation"},
			{alloc(1, "p1", "m1", "10.0.0.3/24"), "10.0.0.3/24 is held by web.g[0]"},
			{alloc(1, "p1", "m0", "10.0.0.4/24"), "m0 is held by web.g[0]"},
			{alloc(1, "p0", "m1", "10.0.0.4/24"), "belongs to web.g[0]"},
			{alloc(1, "p1", "m1", "10.0.0.1/24"), "not assignable"},
			{alloc(1, "p1", "m1", "10.9.0.4/24"), "not assignable"},
			{&berthv1.Alloc{}, "differ from the group's"},
		} {
			err := (&applier{Tx: tx}).checkAttachments(group, test.alloc, test.alloc.GetAssignment().GetAttachments())
			if !strings.Contains(fmt.Sprint(err), test.want) {
				t.Errorf("%v: got %v, want %q", test.alloc, err, test.want)
			}
		}
	})
	if seen := (gangAddresses{}); seen.add(holder) != nil || seen.add(alloc(1, "p1", "m1", "10.0.0.3/24")) == nil {
		t.Error("two members of a gang got one address")
	}
}
