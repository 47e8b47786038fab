package roster

import (
	"cmp"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/consensus"
)

type server = berthv1.ServerRoster_Server

// observation is the cluster at one time.
type observation struct {
	peers   []consensus.Peer
	members map[string]consensus.Member // by ID
	revoked []*berthv1.ServerRef
}

// initial returns the roster of a cluster that has none: the voters, and the dead members whose name
// and address no peer has.
func (o observation) initial() (servers []*server) {
	for _, p := range o.peers {
		if p.Voter {
			servers = append(servers, &server{Id: p.ID, Name: p.Name, Address: p.Address})
		}
	}
	for _, m := range o.members {
		s := &server{Id: m.ID, Name: m.Name, Address: m.RaftAddress}
		if m.State == consensus.Dead && m.Formed && !slices.ContainsFunc(o.peers, func(p consensus.Peer) bool { return p.ID == m.ID || succeeds(p, s) }) {
			servers = append(servers, s)
		}
	}
	return servers
}

// advance returns the next roster, sorted by ID. It modifies servers.
func (o observation) advance(servers []*server) []*server {
	servers = slices.DeleteFunc(servers, func(s *server) bool { return o.departed(s.GetId()) })
	slices.SortFunc(servers, byID)
	var added []consensus.Peer
	for _, p := range o.peers {
		if i := slices.IndexFunc(servers, func(s *server) bool { return s.GetId() == p.ID }); i >= 0 {
			servers[i].Name, servers[i].Address = cmp.Or(p.Name, servers[i].GetName()), p.Address
		} else if p.Voter && p.Alive && !o.departed(p.ID) {
			added = append(added, p)
		}
	}
	// A new voter replaces the dead server whose name or address it has, or else any dead one.
	var unmatched int
	for _, p := range added {
		if i := slices.IndexFunc(servers, func(s *server) bool { return o.dead(s) && succeeds(p, s) }); i >= 0 {
			servers = slices.Delete(servers, i, i+1)
		} else {
			unmatched++
		}
		servers = append(servers, &server{Id: p.ID, Name: p.Name, Address: p.Address})
	}
	for range unmatched {
		i := slices.IndexFunc(servers, func(s *server) bool { return o.dead(s) && !o.isPeer(s) })
		if i < 0 {
			i = slices.IndexFunc(servers, o.dead)
		}
		if i >= 0 {
			servers = slices.Delete(servers, i, i+1)
		}
	}
	slices.SortFunc(servers, byID)
	return servers
}

func byID(a, b *server) int { return cmp.Compare(a.GetId(), b.GetId()) }

func succeeds(p consensus.Peer, s *server) bool {
	return p.Name != "" && p.Name == s.GetName() || p.Address == s.GetAddress()
}

func (o observation) dead(s *server) bool { return o.members[s.GetId()].State != consensus.Alive }

func (o observation) isPeer(s *server) bool {
	return slices.ContainsFunc(o.peers, func(p consensus.Peer) bool { return p.ID == s.GetId() })
}

// departed reports whether an operator has made a server leave, or has revoked it.
func (o observation) departed(id string) bool {
	m := o.members[id]
	return m.Leaving || m.State == consensus.Left || slices.ContainsFunc(o.revoked, func(r *berthv1.ServerRef) bool { return r.GetId() == id })
}
