package packs

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/packs/packkind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// TestWatchStores follows a store of two members for which no operation waits.
func TestWatchStores(t *testing.T) {
	for _, job := range []string{"db", "db-data"} {
		t.Run(job, func(t *testing.T) { testWatchStores(t, job) })
	}
}

func testWatchStores(t *testing.T, job string) {
	synctest.Test(t, func(t *testing.T) {
		store, k := state.New(), key{"shop", "db"}
		var mu sync.Mutex
		update := func(change func(*state.Tx)) {
			mu.Lock()
			defer mu.Unlock()
			store.Update(store.Revision()+1, time.Now(), change)
		}
		setState := func(tx *state.Tx, s storeState) {
			tx.PutVariable(&berthv1.Variable{Namespace: "shop", Name: k.stateID().Name, Items: s.items()})
		}
		allocs := []string{uuid.NewString(), uuid.NewString()}
		setReady := func(tx *state.Tx, i int, ready bool) {
			tx.SetServices(allocs[i], []*berthv1.ServiceInstance{{Service: "db-members", Ready: true}, {Service: "db", Ready: ready}})
		}
		record := &berthv1.InstalledPack{Pack: "p", Members: []string{k.stateID().Key()}, RefuseRevert: map[string]string{"db-data-": "replicated"}}
		update(func(tx *state.Tx) {
			tx.PutResource(&berthv1.Resource{Kind: packkind.Pack.Name, Namespace: "shop", Name: "db", Spec: resource.Encode(record)})
			tx.PutJob(&berthv1.Job{Namespace: "shop", Name: job, Groups: []*berthv1.Group{{
				Name: "member", Count: new(uint32(2)), Volumes: []*berthv1.VolumeRequest{{Name: "data", Source: "db-data", PerInstance: &berthv1.VolumeSpec{}}},
			}}})
			for i, id := range allocs {
				tx.PutAlloc(&berthv1.Alloc{Id: id, Namespace: "shop", Job: job, Group: "member", Index: uint32(i), Status: berthv1.Alloc_running})
				tx.PutVolume(&berthv1.Volume{Namespace: "shop", Name: fmt.Sprint("db-data-", i), Spec: &berthv1.VolumeSpec{}, State: &berthv1.VolumeState{Id: fmt.Sprint("v", i)}})
				setReady(tx, i, false)
			}
			setState(tx, storeState{Phase: phaseNew, Volume: "db-data"})
		})
		go New(Config{
			Store: store, Log: slog.New(slog.DiscardHandler),
			Decrypt: func(_ *state.View, v *berthv1.Variable) (*berthv1.Variable, error) { return v, nil },
			WriteVariable: func(_ context.Context, v *berthv1.Variable, revision uint64) error {
				if store.View().Variable("shop", v.GetName()).GetModifyRevision() != revision {
					return problem.New(problem.Conflict, "", "changed")
				}
				update(func(tx *state.Tx) { tx.PutVariable(v) })
				return nil
			},
		}).watchStores(t.Context())
		expect := func(step string, change func(*state.Tx), want string, lags bool) {
			t.Helper()
			update(change)
			time.Sleep(time.Second)
			synctest.Wait()
			s := parseState(store.View().Variable("shop", k.stateID().Name).GetItems())
			if got := fmt.Sprintf("%s [%s] [%s]", s.Phase, s.Members, s.VolumeIDs); got != want {
				t.Errorf("%s: got %s, want %s", step, got, want)
			}
			if got := volumerules.Lags(store.View(), &berthv1.Volume{Namespace: "shop", Name: "db-data-0"}); got != lags {
				t.Errorf("%s: member 0 lags: %t", step, got)
			}
		}
		expect("starting", func(*state.Tx) {}, "new [] []", false)
		expect("one is ready", func(tx *state.Tx) { setReady(tx, 1, true) }, "new [1] [v1]", true)
		expect("it fails", func(tx *state.Tx) { setReady(tx, 1, false) }, "new [1] [v1]", false)
		expect("the other is ready", func(tx *state.Tx) { setReady(tx, 0, true) }, "ready [0,1] [v1,v0]", false)
		expect("told to start empty", func(tx *state.Tx) { setState(tx, storeState{Phase: phaseNew, Volume: "db-data"}) }, "new [0] [v0]", false)
		expect("an export", func(tx *state.Tx) {
			setState(tx, storeState{Phase: phaseExporting, Volume: "db-data", Members: "0,1,2"})
		}, "exporting [0,1] [v0]", false)
		expect("a user's variable", func(tx *state.Tx) {
			tx.PutResource(&berthv1.Resource{Kind: packkind.Pack.Name, Namespace: "shop", Name: "db", Spec: resource.Encode(&berthv1.InstalledPack{Pack: "p"})})
			setState(tx, storeState{Phase: phaseNew, Volume: "db-data"})
		}, "new [] []", false)
	})
}
