package roster

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/consensus"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/state"
)

type fakeCluster struct {
	now     atomic.Value // as in observe
	reads   atomic.Int32
	changed chan struct{}
}

func (c *fakeCluster) Peers() ([]consensus.Peer, error) {
	c.reads.Add(1)
	return observe(c.now.Load().(string)).peers, nil
}

func (c *fakeCluster) Members() (all []consensus.Member) {
	for _, m := range observe(c.now.Load().(string)).members {
		all = append(all, m)
	}
	return all
}

func (*fakeCluster) PeerSet() string                      { return "set" }
func (c *fakeCluster) MembershipChanged() <-chan struct{} { return c.changed }

func TestKeeperWaitsForEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, cluster := state.New(), &fakeCluster{changed: make(chan struct{})}
		update := func(f func(*state.Tx)) { store.Update(store.Revision()+1, time.Now(), f) }
		k := &Keeper{Store: store, Cluster: cluster, Propose: func(_ context.Context, e *berthv1.LogEntry) (fsm.Result, error) {
			update(func(tx *state.Tx) { tx.PutServerRoster(e.GetServerRosterSet()) })
			return fsm.Result{}, nil
		}}
		expect := func(when string, servers int) {
			t.Helper()
			synctest.Wait()
			reads := cluster.reads.Load()
			time.Sleep(time.Hour)
			if got := store.ServerRoster().GetServers(); len(got) != servers || cluster.reads.Load() != reads {
				t.Errorf("%s: the roster is %v, after %d idle reads", when, got, cluster.reads.Load()-reads)
			}
		}
		cluster.now.Store("a1 b1")
		go func() { _ = k.Run(t.Context()) }()
		expect("at the start", 2)
		cluster.now.Store("a1 b1 c1")
		cluster.changed <- struct{}{}
		expect("after a join", 3)
		update(func(tx *state.Tx) {
			tx.PutAuthority(&berthv1.Authority{RevokedServers: []*berthv1.ServerRef{{Id: "b1"}}})
		})
		expect("after a revocation", 2)
	})
}
