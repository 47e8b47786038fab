package projectpolicy

import (
	"slices"
	"testing"
	"time"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/security/securitykind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestOverriddenDefaultQuotaIsNotRewritten(t *testing.T) {
	store, one := state.New(), &berthv1.Quota{Allocs: 1}
	all, share := &berthv1.Quota{CpuMilli: 1, MemoryMib: 1, DiskMib: 1, Allocs: 1}, &berthv1.Quota{Allocs: 1, SharePercent: 50}
	store.Update(1, time.Now(), func(tx *state.Tx) {
		tx.SetFeatureLevel(completingLevel)
		tx.PutNode(&berthv1.Node{Id: "n"})
		for _, ns := range []*berthv1.Namespace{
			{Name: "applies", DefaultQuota: share}, {Name: "first", Quota: one}, {Name: "old", Quota: all, DefaultQuota: one},
			{Name: "overridden", Quota: all, DefaultQuota: share}, {Name: "partial", Quota: one, DefaultQuota: share},
		} {
			tx.PutNamespace(ns)
			tx.PutResource(&berthv1.Resource{Kind: securitykind.Limits.Name, Namespace: ns.GetName(), Name: ns.GetName(), Spec: resource.Encode(&berthv1.Limits{MaxSharePercent: new(uint32(50))})})
		}
	})
	var names []string
	for _, change := range outdated(store.View()) {
		if names = append(names, change.GetNamespace()); change.GetQuota().GetAllocs() != allocsPerNode/2 || change.GetQuota().GetSharePercent() != 50 {
			t.Errorf("got %v", change)
		}
	}
	if want := []string{"applies", "first", "old", "partial"}; !slices.Equal(names, want) {
		t.Errorf("rewrote %q, want %q", names, want)
	}
}
