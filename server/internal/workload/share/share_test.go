package share

import (
	"testing"
	"time"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/security/securitykind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestOverriddenDefaultQuotaIsNotRewritten(t *testing.T) {
	store, one := state.New(), &berthv1.Quota{Allocs: 1}
	store.Update(1, time.Now(), func(tx *state.Tx) {
		tx.PutNode(&berthv1.Node{Id: "n"})
		for _, ns := range []*berthv1.Namespace{{Name: "applies", DefaultQuota: one}, {Name: "first", Quota: one}, {Name: "overridden", Quota: one, DefaultQuota: one}} {
			tx.PutNamespace(ns)
			tx.PutResource(&berthv1.Resource{Kind: securitykind.Limits.Name, Namespace: ns.GetName(), Name: ns.GetName(), Spec: resource.Encode(&berthv1.Limits{MaxSharePercent: new(uint32(50))})})
		}
	})
	got := outdated(store.View())
	if len(got) != 2 || got[0].GetNamespace() != "applies" || got[1].GetNamespace() != "first" || got[0].GetQuota().GetAllocs() != allocsPerNode/2 {
		t.Errorf("got %v", got)
	}
}
