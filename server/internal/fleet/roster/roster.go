// Package roster records the voters that a cluster should have. The leader removes a dead server from
// the Raft configuration after a minute, which hides the loss from anything that counts the peers. The
// roster keeps that server until it returns, is replaced, or is forgotten or revoked.
package roster

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/consensus"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/state"
)

// Cluster is a server's view of Raft and gossip.
type Cluster interface {
	Peers() ([]consensus.Peer, error)
	Members() []consensus.Member
	PeerSet() string
	MembershipChanged() <-chan struct{}
}

// Keeper reads and updates the roster.
type Keeper struct {
	Store   *state.Store
	Cluster Cluster
	Propose func(context.Context, *berthv1.LogEntry) (fsm.Result, error)

	// mu orders the proposals, so that an update does not restore a forgotten server.
	mu sync.Mutex
}

// Absent returns the servers of the roster that are not voters among peers.
func (k *Keeper) Absent(peers []consensus.Peer) (absent []*berthv1.RaftPeer) {
	_, next := k.observe(peers)
	for _, s := range next.GetServers() {
		if !slices.ContainsFunc(peers, func(p consensus.Peer) bool { return p.ID == s.GetId() && p.Voter }) {
			absent = append(absent, &berthv1.RaftPeer{Id: s.GetId(), Name: s.GetName(), Address: s.GetAddress(), Voter: true, Unresponsive: true})
		}
	}
	return absent
}

// Run keeps the stored roster up to date until ctx is cancelled or a proposal fails. Leader only.
func (k *Keeper) Run(ctx context.Context) error {
	for ctx.Err() == nil {
		if err := k.updateAndWait(ctx); err != nil {
			return err
		}
	}
	return nil
}

// updateAndWait updates the roster, and waits until one of its inputs may have changed.
func (k *Keeper) updateAndWait(ctx context.Context) error {
	revocations := k.Store.Watch(state.Topic{Table: state.TableTrust})
	defer revocations.Close()
	if err := k.update(ctx, ""); err != nil {
		return err
	}
	select {
	case <-ctx.Done():
	case <-k.Cluster.MembershipChanged():
	case <-revocations.C:
	}
	return nil
}

// Forget removes a dead server from the roster. Leader only.
func (k *Keeper) Forget(ctx context.Context, id string) error { return k.update(ctx, id) }

func (k *Keeper) update(ctx context.Context, forgotten string) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	peers, err := k.Cluster.Peers()
	if err != nil {
		return err
	}
	stored, next := k.observe(peers)
	alone := stored == nil && len(next.GetServers()) < 2
	next.Servers = slices.DeleteFunc(next.Servers, func(s *server) bool { return s.GetId() == forgotten })
	if alone || next.GetPeerSet() == "" || proto.Equal(stored, next) {
		return nil
	}
	return controllers.Commit(ctx, k.Propose, func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_ServerRosterSet{ServerRosterSet: next}
	})
}

// observe returns the stored roster, or nil if there is none for this Raft cluster, and its successor.
func (k *Keeper) observe(peers []consensus.Peer) (stored, next *berthv1.ServerRoster) {
	set := k.Cluster.PeerSet()
	if r := k.Store.ServerRoster(); r.GetPeerSet() == set {
		stored = r
	}
	o := observation{peers: peers, members: map[string]consensus.Member{}, revoked: k.Store.Authority().GetRevokedServers()}
	for _, m := range k.Cluster.Members() {
		if cmp.Or(m.Set, set) == set {
			o.members[m.ID] = m
		}
	}
	servers := proto.CloneOf(stored).GetServers()
	if stored == nil {
		servers = o.initial()
	}
	return stored, &berthv1.ServerRoster{PeerSet: set, Servers: o.advance(servers)}
}
