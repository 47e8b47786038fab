package consensus

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// housekeep does what every server does when gossip or leadership changes: its part in
// the first set, telling what it has become, and logging who came and went.
func (c *Consensus) housekeep(ctx context.Context, r *running) {
	seen := make(chan raft.Observation, 1)
	observer := raft.NewObserver(seen, false, func(o *raft.Observation) bool {
		_, ok := o.Data.(raft.LeaderObservation)
		return ok
	})
	r.raft.RegisterObserver(observer)
	defer r.raft.DeregisterObserver(observer)
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	h := chores{c: c, r: r, states: map[string]State{}}
	for {
		h.do()
		select {
		case <-ctx.Done():
			return
		case <-r.poke:
		case <-seen:
		case <-tick.C:
			h.save(ctx)
		}
	}
}

// chores is what the housekeeping remembers.
type chores struct {
	c       *Consensus
	r       *running
	waiting string
	states  map[string]State

	saving  atomic.Bool   // a snapshot is being written; see save
	unsaved time.Duration // what meteredFSM said a tick ago
}

func (h *chores) do() {
	c, r := h.c, h.r
	r.mu.Lock()
	self := r.self
	r.mu.Unlock()
	if !self.Formed {
		if formed(r.raft) {
			c.tell(r, func(m *Member) { m.Formed, m.Promise = true, "" })
		} else if w := c.bootstrap(r); w != h.waiting {
			h.waiting = w
			if w != "" {
				c.logger.Info("no cluster yet", "state", w)
			}
		}
	}
	h.identify(self)
	h.logChanges(r.gossip.Members())
	c.storeAddresses(r)
}

// Whoever crashes has to do again what the FSM did since the last snapshot. So much of it is worth another one
// when there is little to do, and so much in any case.
const (
	worthSaving = time.Second
	mostUnsaved = 15 * time.Second
)

// save has a snapshot written, beside those that Raft writes by its clock.
func (h *chores) save(ctx context.Context) {
	unsaved := time.Duration(h.c.fsm.unsaved.Load())
	calm := unsaved-h.unsaved < worthSaving/20
	h.unsaved = unsaved
	if unsaved < worthSaving || !calm && unsaved < mostUnsaved || !h.saving.CompareAndSwap(false, true) {
		return
	}
	go func() {
		defer h.saving.Store(false)
		err := h.c.await(ctx, "writing a snapshot", func(r *running) raft.Future { return r.raft.Snapshot() })
		if err != nil && ctx.Err() == nil {
			h.c.logger.Warn("no snapshot was written; the next start takes longer", "error", err)
		}
	}()
}

// identify settles which Raft set this server belongs to. Who hears a leader is of the
// leader's set. A leader without one, because who started the cluster was lost in that moment, takes that of
// another server in its configuration, or makes one.
func (h *chores) identify(self Member) {
	c, r := h.c, h.r
	leader, ok := c.Leader()
	switch {
	case !ok:
	case leader.ID != self.ID:
		if leader.Set != "" && leader.Set != self.Set {
			c.adopt(r, leader.Set)
		}
	case self.Set == "" && self.Formed:
		set := newID()
		for _, m := range r.gossip.Members() {
			if m.Set != "" && slices.ContainsFunc(r.raft.GetConfiguration().Configuration().Servers, func(s raft.Server) bool { return string(s.ID) == m.ID }) {
				set = m.Set
			}
		}
		c.adopt(r, set)
	}
}

// logChanges logs the members whose state has changed.
func (h *chores) logChanges(members []Member) {
	for _, m := range members {
		if m.ID == h.c.conf.ID {
			continue
		}
		if h.states[m.ID] != m.State {
			h.states[m.ID] = m.State
			h.c.logger.Info("server is "+string(m.State), "name", m.Name, "id", m.ID, "gossip", m.GossipAddress)
		}
	}
}

// adopt keeps the identity of the Raft set that this server belongs to.
func (c *Consensus) adopt(r *running, set string) {
	if err := c.stores.Stable.Set(keySet, []byte(set)); err != nil {
		c.logger.Error("the identity of the Raft set could not be stored", "error", err)
		return
	}
	c.tell(r, func(m *Member) { m.Set = set })
}

// tell changes what the others are told.
func (c *Consensus) tell(r *running, change func(*Member)) {
	r.mu.Lock()
	change(&r.self)
	self := r.self
	r.mu.Unlock()
	if err := r.gossip.Update(self); err != nil {
		c.logger.Warn("the other servers could not be told", "error", err)
	}
}
