package volumes

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/berthd/berth/internal/lib/controller"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

func TestWritersWaitForEvents(t *testing.T) {
	down := func(n *berthv1.Node) { n.Status = berthv1.Node_down }
	exit := func(a *berthv1.Alloc) { a.Status = berthv1.Alloc_complete }
	for name, test := range map[string]struct {
		change  func(*failover)
		events  string
		writers int
	}{
		"the writer exits":    {func(f *failover) { f.setAlloc(f.writer, exit) }, "", 0},
		"its node goes down":  {func(f *failover) { f.setNode("n1", down) }, "fence, stop n1", 1},
		"its node is removed": {func(f *failover) { f.write(func(tx *state.Tx) { tx.DeleteNode("n1") }) }, "fence, stop n1", 1},
		"a claim is stranded": {func(f *failover) { f.losePool("n2") }, "stop n2", 1},
		"the writer exits without its grant": {func(f *failover) {
			f.setAlloc(f.writer, func(a *berthv1.Alloc) { a.Assignment = &berthv1.Assignment{} })
			synctest.Wait()
			f.setAlloc(f.writer, exit)
		}, "", 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFailover()
				f.setNode("n1", func(n *berthv1.Node) { n.Status = berthv1.Node_ready })
				var runs atomic.Int32
				c := f.writerController()
				c.Reconcile = func(ctx context.Context, key controller.Key) (time.Duration, error) {
					runs.Add(1)
					return f.reconcileWriters(ctx, key)
				}
				go c.Run(t.Context())
				synctest.Wait()
				f.setNode("n3", down)
				f.write(func(tx *state.Tx) {
					tx.PutAlloc(&berthv1.Alloc{Id: uuid.NewString(), Namespace: "default", Job: "other", NodeId: "n1", Status: berthv1.Alloc_complete})
				})
				if time.Sleep(resync / 2); runs.Load() != 1 {
					t.Errorf("an unaffected volume was reconciled %d times, want once", runs.Load())
				}
				test.change(f)
				time.Sleep(2 * time.Second) // an order takes one
				synctest.Wait()
				writers := volumerules.Find(f.store.View(), "default", "data").GetState().GetWriters()
				if events := strings.Join(f.events, ", "); events != test.events || len(writers) != test.writers {
					t.Errorf("got the events %q and %d writers, want %q and %d", events, len(writers), test.events, test.writers)
				}
			})
		})
	}
}

func TestNodeInVisitsFewNodes(t *testing.T) {
	f, place := newFailover(), volumerules.Place{Pool: "fast"}
	id := func(kind string, i int) string { return uuid.NewSHA1(uuid.Nil, fmt.Append(nil, kind, i)).String() }
	f.write(func(tx *state.Tx) {
		for i := range 500 {
			tx.PutNode(&berthv1.Node{Id: id("node", i), Status: berthv1.Node_ready, FeatureLevel: 3, StoragePools: []*berthv1.NodePool{{Name: "fast"}}})
		}
	})
	chosen := map[string]bool{}
	for i := range 100 {
		visited, only := 0, id("node", i)
		node, err := nodeIn(f.store.View(), place, id("volume", i), func(*berthv1.Node) bool { visited++; return true })
		if chosen[node] = true; err != nil || visited > maxCandidates {
			t.Fatalf("visited %d nodes: %v", visited, err)
		}
		if node, err = nodeIn(f.store.View(), place, id("volume", i), func(n *berthv1.Node) bool { return n.GetId() == only }); node != only {
			t.Fatalf("did not find the only acceptable node: %v", err)
		}
	}
	if len(chosen) < 70 {
		t.Errorf("100 volumes use only %d nodes", len(chosen))
	}
}
