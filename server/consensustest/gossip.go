package consensustest

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/berthd/berth/server/internal/core/consensus"
)

// StartGossip replaces memberlist in Config.StartGossip. Servers in the same partition that have
// joined, directly or indirectly, see each other immediately. A partitioned or closed server
// appears dead to the others. A server's gossip address is "gossip:" followed by its ID.
func (n *Network) StartGossip(self consensus.Member, changed func()) (consensus.Gossip, error) {
	self.GossipAddress = GossipAddress(self.ID)
	g := &fakeGossip{net: n, id: self.ID, changed: changed, up: true, view: map[string]consensus.Member{self.ID: self}}
	n.mu.Lock()
	n.gossip[self.ID] = g
	n.mu.Unlock()
	return g, nil
}

// GossipAddress returns the address to pass to Join for a server.
func GossipAddress(id string) string { return "gossip:" + id }

// fakeGossip is one server's view. Network's lock guards it, except during calls of changed.
type fakeGossip struct {
	net     *Network
	id      string
	changed func()
	up      bool
	view    map[string]consensus.Member
	notify  sync.Mutex
}

// Members implements consensus.Gossip.
func (g *fakeGossip) Members() []consensus.Member {
	g.net.mu.Lock()
	defer g.net.mu.Unlock()
	out := make([]consensus.Member, 0, len(g.view))
	for _, m := range g.view {
		out = append(out, m)
	}
	return out
}

// Update implements consensus.Gossip.
func (g *fakeGossip) Update(self consensus.Member) error {
	self.GossipAddress = GossipAddress(g.id)
	g.net.mu.Lock()
	g.view[g.id] = self
	g.net.mu.Unlock()
	g.net.propagate()
	return nil
}

// Join implements consensus.Gossip.
func (g *fakeGossip) Join(_ context.Context, addresses []string) (int, error) {
	n := 0
	var errs []error
	g.net.mu.Lock()
	for _, a := range addresses {
		other := g.net.at(a)
		if other == nil || !other.up || !g.net.reaches(g.id, other.id) {
			errs = append(errs, fmt.Errorf("no server at %s", a))
			continue
		}
		n++
		other.view[g.id] = g.view[g.id]
		g.view[other.id] = other.view[other.id]
	}
	g.net.mu.Unlock()
	g.net.propagate()
	if n > 0 {
		return n, nil
	}
	return 0, errors.Join(errs...)
}

// Leave implements consensus.Gossip.
func (g *fakeGossip) Leave(context.Context) error {
	g.net.mu.Lock()
	for _, other := range g.net.gossip {
		if m, ok := other.view[g.id]; ok && other.id != g.id && g.net.reaches(g.id, other.id) {
			m.State = consensus.Left
			other.view[g.id] = m
		}
	}
	g.up = false
	g.net.mu.Unlock()
	g.net.propagate()
	return nil
}

// Close implements consensus.Gossip.
func (g *fakeGossip) Close() error {
	g.net.mu.Lock()
	g.up = false
	g.net.mu.Unlock()
	g.net.propagate()
	return nil
}

func (n *Network) at(address string) *fakeGossip {
	for id, g := range n.gossip {
		if GossipAddress(id) == address {
			return g
		}
	}
	return nil
}

// propagate spreads membership among all live servers that know each other, directly or
// indirectly, and notifies those whose view changed.
func (n *Network) propagate() {
	n.mu.Lock()
	changed := map[*fakeGossip]bool{}
	for again := true; again; {
		again = false
		for _, g := range n.gossip {
			if g.up && n.updateView(g) {
				changed[g], again = true, true
			}
		}
	}
	n.mu.Unlock()
	for g := range changed {
		g.notify.Lock()
		g.changed()
		g.notify.Unlock()
	}
}

// updateView updates one server's view and reports whether it changed.
func (n *Network) updateView(g *fakeGossip) bool {
	before := fmt.Sprint(g.view)
	for id, m := range g.view {
		other := n.gossip[id]
		switch {
		case id == g.id:
		case other != nil && other.up && n.reaches(g.id, id):
			g.view[id] = other.view[id]
			for third, seen := range other.view {
				if _, ok := g.view[third]; !ok {
					g.view[third] = seen
				}
			}
		case m.State == consensus.Alive:
			m.State = consensus.Dead
			g.view[id] = m
		}
	}
	return fmt.Sprint(g.view) != before
}
