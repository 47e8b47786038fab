package volumes

import (
	"fmt"
	"testing"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// fleetOf returns n nodes. Node i has i MiB on its disk and in the pool "fast", which only node 1 can use.
func fleetOf(n int) *state.View {
	store := state.New()
	store.Update(1, time.Now(), func(tx *state.Tx) {
		for i := 1; i <= n; i++ {
			pool := &berthv1.NodePool{Name: "fast", CapacityMib: uint64(i)}
			if i > 1 {
				pool.Problem = "unreachable"
			}
			tx.PutNode(&berthv1.Node{
				Id: fmt.Sprintf("%02x", i), Status: berthv1.Node_ready, Hardware: &berthv1.Hardware{DiskMib: uint64(i)}, StoragePools: []*berthv1.NodePool{pool},
			})
		}
	})
	return store.View()
}

func TestChooseNode(t *testing.T) {
	for _, c := range []struct{ nodes, mib, least int }{{nodeSample, 1, nodeSample}, {255, 1, nodeSample}, {255, 255, 255}, {255, 999, 255}} {
		view := fleetOf(c.nodes)
		for range 20 {
			if n, err := chooseNode(view, "default", volumerules.LocalPool, uint64(c.mib), nil); err != nil || n.GetHardware().GetDiskMib() < uint64(c.least) {
				t.Fatalf("%+v: got %v, %v", c, n, err)
			}
		}
	}
}

func TestPoolStatusFindsTheOnlyUsableNode(t *testing.T) {
	if all := New(Config{}).surveyForStatus(fleetOf(9), volumerules.Pool{Name: "fast"}); len(all) != 1 || all[0].GetNodes() != 1 || all[0].GetCapacityMib() != 9 {
		t.Errorf("got %v", all)
	}
}
