package replication

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/storage/storagekind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestMirrorsDeclaredBeforeTheirPools(t *testing.T) {
	store, spec := state.New(), &berthv1.PoolMirror{Peer: "us"}
	for i, step := range []struct{ pool, want string }{{"", "there is no rbd storage pool"}, {"a", "<nil>"}, {"b", "storage pool b is in the same Ceph pool"}} {
		store.Update(uint64(i+1), time.Now(), func(tx *state.Tx) {
			for _, name := range []string{"a", "b"} {
				tx.PutResource(&berthv1.Resource{Kind: storagekind.PoolMirror.Name, Name: name, Spec: resource.Encode(spec)})
			}
			if step.pool != "" {
				tx.PutResource(&berthv1.Resource{Kind: storagekind.StoragePool.Name, Name: step.pool, Spec: resource.Encode(&berthv1.StoragePool{Rbd: &berthv1.RBDPool{Ceph: "default"}})})
			}
		})
		if err := checkPool(store.View(), "a", spec); !strings.Contains(fmt.Sprint(err), step.want) {
			t.Errorf("with the pool %q: got %v, want %s", step.pool, err, step.want)
		}
	}
}
