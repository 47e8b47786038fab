package volumerules

import (
	"testing"
	"time"

	"github.com/berthd/berth/internal/core/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestDefaultPool(t *testing.T) {
	store := state.New()
	declare := func(revision uint64, name string, spec *berthv1.StoragePool) {
		store.Update(revision, time.Time{}, func(tx *state.Tx) {
			tx.PutResource(&berthv1.Resource{Kind: "storage_pool", Name: name, CreateRevision: revision, Spec: resource.Encode(spec)})
		})
	}
	expect := func(shop, lab string) {
		t.Helper()
		for namespace, want := range map[string]string{"shop": shop, "lab": lab} {
			b := Bind(store.View(), &Claimant{Alloc: &berthv1.Alloc{Namespace: namespace}}, &berthv1.VolumeRequest{Name: "data", PerInstance: &berthv1.VolumeSpec{SizeMib: 1}})
			if got := b.Grant.GetPool(); got != want {
				t.Errorf("a new instance in %s gets the pool %q, want %q", namespace, got, want)
			}
		}
	}
	declare(1, "plain", &berthv1.StoragePool{})
	expect(LocalPool, LocalPool)
	declare(2, "ceph", &berthv1.StoragePool{Default: true})
	expect("ceph", "ceph")
	declare(3, "array", &berthv1.StoragePool{Default: true, Namespaces: []string{"shop"}})
	expect("array", "ceph")
}
