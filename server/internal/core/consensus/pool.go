package consensus

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/berthd/berth/problem"
)

// pool is the gossip pool without the servers that were revoked or forgotten.
type pool struct {
	Gossip
	barred    func(id string) bool
	forgotten sync.Map // IDs
}

// Members implements Gossip. A forgotten server is listed again if it returns.
func (p *pool) Members() []Member {
	return slices.DeleteFunc(p.Gossip.Members(), func(m Member) bool {
		_, forgotten := p.forgotten.Load(m.ID)
		if forgotten && m.State == Alive {
			p.forgotten.Delete(m.ID)
			forgotten = false
		}
		return forgotten || p.barred(m.ID)
	})
}

// barred reports whether another server must be kept out of the cluster.
func (c *Consensus) barred(id string) bool {
	_, expelling := c.expelling.Load(id)
	return id != c.conf.ID && (expelling || c.conf.Revoked(id))
}

// Forget removes a server that is not alive from this server's list of members.
func (c *Consensus) Forget(id string) {
	if r := c.running.Load(); r != nil {
		r.gossip.forgotten.Store(id, true)
	}
}

// Expel removes a server from the Raft configuration, even if it is alive, and then calls revoke,
// after which Config.Revoked must report the server. In the other order, a cluster of two would
// lose its quorum. Leader only.
func (c *Consensus) Expel(ctx context.Context, id string, revoke func() error) error {
	peers, err := c.Peers()
	switch {
	case err != nil:
		return err
	case !c.IsLeader():
		return c.notLeader()
	case id == c.conf.ID:
		return problem.New(problem.Conflict, "server", "server %s is the leader", c.conf.Name).
			WithRemedy("run `berth operator raft transfer`, or stop the server, and try again")
	}
	c.expelling.Store(id, true)
	defer c.expelling.Delete(id)
	if slices.ContainsFunc(peers, func(p Peer) bool { return p.ID == id }) {
		if !quorumResponds(slices.DeleteFunc(peers, func(p Peer) bool { return p.ID == id })) {
			return problem.New(problem.Conflict, "server", "the remaining servers would have no quorum").
				WithRemedy("start or forget the servers that `berth operator raft list` shows as unreachable")
		}
		if err := c.apply(ctx, change{kind: remove, server: raft.Server{ID: raft.ServerID(id)}}); err != nil {
			return err
		}
	}
	return revoke()
}

func quorumResponds(peers []Peer) bool {
	voters := slices.DeleteFunc(peers, func(p Peer) bool { return !p.Voter })
	majority := len(voters)/2 + 1
	return len(slices.DeleteFunc(voters, func(p Peer) bool { return p.Unresponsive })) >= majority
}

// SetGossipKeys replaces Config.GossipKey, which must have been set. The first key encrypts, and
// all keys decrypt. Calls must not be concurrent.
func (c *Consensus) SetGossipKeys(keys [][]byte) error {
	ring := c.conf.gossipKeys
	if ring == nil || len(keys) == 0 {
		return errors.New("gossip encryption cannot be turned on or off at run time")
	}
	if slices.EqualFunc(ring.GetKeys(), keys, bytes.Equal) {
		return nil
	}
	err := errors.Join(ring.AddKey(keys[0]), ring.UseKey(keys[0]))
	// Remove from the end, because memberlist shifts the later keys under its readers.
	for _, key := range slices.Backward(ring.GetKeys()[1:]) {
		err = errors.Join(err, ring.RemoveKey(key))
	}
	for _, key := range keys[1:] {
		err = errors.Join(err, ring.AddKey(key))
	}
	return err
}
