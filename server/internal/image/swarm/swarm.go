// Package swarm is the leader's record of which node has which blob (a container layer or a VM
// image). It is not replicated: agents repeat their lists, and a new leader learns them within 30 s.
//
// The tracker arranges the downloads of a blob in a tree. A download gets only peers that have the
// whole blob or that started earlier, so no downloads wait for each other in a cycle, and only the
// first one uses the origin.
//
// Package dispatch authorizes the agents' requests and calls the tracker.
package swarm

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/berthd/berth/internal/security/identity"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// ttl is how long a node's list of blobs is valid.
	ttl = 90 * time.Second
	// joinGrace protects a new download from a list that was sent before the download started.
	joinGrace = 5 * time.Second
	// ticketLifetime is how long an agent may wait to connect. It also covers clock skew.
	ticketLifetime = 5 * time.Minute
	// fanOut is the number of downloads that a peer serves before others are preferred.
	fanOut = 2
	// maxPeers is the number of peers in a response.
	maxPeers = 4
)

// Key returns the key of a swarm. Nodes share a blob only if their work has the same access to it:
// the same namespace, repository and credentials.
func Key(namespace, repository, authVariable, digest string) []byte {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %q %q", namespace, repository, authVariable, digest))
	return sum[:]
}

// Tracker holds the swarms. The zero value is empty, and it is safe for concurrent use.
type Tracker struct {
	mu       sync.Mutex
	nodes    map[string]*node  // by ID
	swarms   map[string]*swarm // by key
	lastRank int64
	swept    time.Time
}

type node struct {
	endpoint *berthv1.PeerEndpoint
	rack     string
	seen     time.Time
	members  map[string]*member // by the swarm's key
}

type swarm struct {
	members  map[*member]struct{}
	complete int
}

// member is a node in a swarm.
type member struct {
	node     *node
	swarm    *swarm
	complete bool
	rank     int64
	joined   time.Time
	// parent is the peer that the download was sent to first, and children counts the reverse links.
	parent   *member
	children int
}

// Find adds a node to the swarm of an authorized request, and returns its peers. lookup returns the
// cluster's record of a node, or nil.
func (t *Tracker) Find(req *berthv1.FindPeersRequest, lookup func(id string) *berthv1.Node, now time.Time) *berthv1.FindPeersResponse {
	t.mu.Lock()
	defer t.mu.Unlock()
	m := t.member(t.touch(req.GetEndpoint(), lookup, now), string(req.GetSwarm()))
	m.setComplete(false)
	if m.joined, m.rank = now, req.GetRank(); m.rank == 0 {
		// Ranks follow the clock, so that they are ordered across leaders.
		t.lastRank = max(t.lastRank+1, now.UnixNano())
		m.rank = t.lastRank
	}
	resp := &berthv1.FindPeersResponse{Swarm: req.GetSwarm(), Rank: m.rank}
	if req.GetCompleteOnly() && m.swarm.complete == 0 {
		return resp
	}
	best := m.best(func(p *member) bool {
		id := p.node.endpoint.GetNodeId()
		return (p.complete || p.rank < m.rank && !req.GetCompleteOnly()) && now.Sub(p.node.seen) < ttl &&
			!slices.Contains(req.GetSkip(), id) && lookup(id).GetStatus() == berthv1.Node_ready
	})
	if len(best) > 0 {
		m.setParent(best[0])
	}
	for _, p := range best {
		e := p.node.endpoint
		resp.Peers = append(resp.Peers, &berthv1.BlobPeer{
			NodeId: e.GetNodeId(), Address: e.GetAddress(), Fingerprint: e.GetFingerprint(), Complete: p.complete, SameRack: m.sameRack(p),
			Ticket: identity.BlobTicket(e.GetTicketKey(), req.GetSwarm(), req.GetEndpoint().GetFingerprint(), now.Add(ticketLifetime)),
		})
	}
	return resp
}

// best returns the usable peers of m that it should try first.
func (m *member) best(usable func(*member) bool) (best []*member) {
	for p := range m.swarm.members {
		i, _ := slices.BinarySearchFunc(best, p, m.compare)
		if i < maxPeers && p != m && usable(p) {
			best = slices.Insert(best, i, p)
			best = best[:min(len(best), maxPeers)]
		}
	}
	return best
}

// compare orders peers for m: its own rack, spare capacity, the whole blob, and then the top of the tree.
func (m *member) compare(a, b *member) int {
	score := func(p *member) []int64 {
		s := []int64{1, int64(p.children / fanOut), 1, p.rank}
		if m.sameRack(p) {
			s[0] = 0
		}
		if p.complete {
			s[2], s[3] = 0, int64(p.children)
		}
		return s
	}
	return slices.Compare(score(a), score(b))
}

func (m *member) sameRack(p *member) bool { return m.node.rack != "" && m.node.rack == p.node.rack }

func (m *member) setParent(p *member) {
	if m.parent != nil {
		m.parent.children--
	}
	if m.parent = p; p != nil {
		p.children++
	}
}

func (m *member) setComplete(complete bool) {
	switch {
	case complete && !m.complete:
		m.swarm.complete++
		m.setParent(nil)
	case !complete && m.complete:
		m.swarm.complete--
	}
	m.complete = complete
}

// Record replaces a node's list of blobs.
func (t *Tracker) Record(req *berthv1.AnnounceBlobsRequest, lookup func(id string) *berthv1.Node, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	n, listed := t.touch(req.GetEndpoint(), lookup, now), map[string]bool{}
	for _, key := range req.GetComplete() {
		listed[string(key)] = true
		t.member(n, string(key)).setComplete(true)
	}
	for _, p := range req.GetPartial() {
		listed[string(p.GetSwarm())] = true
		m := t.member(n, string(p.GetSwarm()))
		m.setComplete(false)
		m.rank = p.GetRank()
	}
	for key, m := range n.members {
		if !listed[key] && (m.complete || now.Sub(m.joined) > joinGrace) {
			t.remove(key, m)
		}
	}
}

// touch records a sign of life from a node, and deletes the nodes that have expired.
func (t *Tracker) touch(endpoint *berthv1.PeerEndpoint, lookup func(id string) *berthv1.Node, now time.Time) *node {
	if t.nodes == nil {
		t.nodes, t.swarms = map[string]*node{}, map[string]*swarm{}
	}
	if now.Sub(t.swept) > ttl {
		t.swept = now
		for id, n := range t.nodes {
			if now.Sub(n.seen) > ttl {
				for key, m := range n.members {
					t.remove(key, m)
				}
				delete(t.nodes, id)
			}
		}
	}
	id := endpoint.GetNodeId()
	if t.nodes[id] == nil {
		t.nodes[id] = &node{members: map[string]*member{}}
	}
	n := t.nodes[id]
	n.endpoint, n.rack, n.seen = endpoint, lookup(id).Rack(), now
	return n
}

// member returns a node's place in a swarm, and creates it if necessary.
func (t *Tracker) member(n *node, key string) *member {
	if n.members[key] == nil {
		if t.swarms[key] == nil {
			t.swarms[key] = &swarm{members: map[*member]struct{}{}}
		}
		m := &member{node: n, swarm: t.swarms[key]}
		n.members[key], m.swarm.members[m] = m, struct{}{}
	}
	return n.members[key]
}

func (t *Tracker) remove(key string, m *member) {
	m.setComplete(false)
	m.setParent(nil)
	delete(m.node.members, key)
	if delete(m.swarm.members, m); len(m.swarm.members) == 0 {
		delete(t.swarms, key)
	}
}
