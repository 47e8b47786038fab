package projectpolicy

import (
	"testing"
	"time"

	"github.com/berthd/berth/internal/core/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// A project's own setting lifts no bound that it omits.
func TestOwnSettingsAreCompleted(t *testing.T) {
	store := state.New()
	store.Update(1, time.Now(), func(tx *state.Tx) {
		tx.PutNamespace(&berthv1.Namespace{
			Name: "shop", Quota: &berthv1.Quota{CpuMilli: 9000}, DefaultQuota: &berthv1.Quota{CpuMilli: 1000, MemoryMib: 512, SharePercent: 50},
		})
		tx.PutNamespace(&berthv1.Namespace{Name: "bare"})
		tx.PutResource(&berthv1.Resource{Kind: "default_limits", Name: "default", Spec: InitialClusterLimits().GetSet().GetSpec()})
		tx.PutResource(&berthv1.Resource{Kind: "limits", Namespace: "shop", Name: "shop", Spec: resource.Encode(&berthv1.Limits{MaxPriority: new(uint32(70))})})
		tx.PutResource(&berthv1.Resource{Kind: "workload_defaults", Namespace: "shop", Name: "default", Spec: resource.Encode(&berthv1.WorkloadDefaults{Network: "lan"})})
	})
	shop, bare := Of(store.View(), "shop"), Of(store.View(), "bare")
	if q := shop.Quota(); q.GetCpuMilli() != 9000 || q.GetMemoryMib() != 512 {
		t.Errorf("quota: %v", q)
	}
	if l := shop.Limits(Tenant); l.GetMaxPriority() != 70 || l.GetMaxPorts() != 16 {
		t.Errorf("a tenant's limits: %v", l)
	}
	if l := shop.Limits(Operator); l.GetMaxPriority() != 70 || l.MaxPorts != nil {
		t.Errorf("an operator's limits: %v", l)
	}
	if shop.Template().GetNetwork() != "lan" || bare.Template() != nil {
		t.Errorf("templates: %v and %v", shop.Template(), bare.Template())
	}
	if bare.FirstShare(Tenant) == nil || bare.FirstShare(Operator) != nil || shop.FirstShare(Tenant) != nil {
		t.Error("only a tenant's first work must get a share")
	}
}
