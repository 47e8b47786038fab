package state

import berthv1 "github.com/berthd/berth/proto/berth/v1"

// The roster table has at most one item. It cannot be watched.
var (
	rosters = newIndex(func(_, _ *berthv1.ServerRoster) int { return 0 })

	rosterSchema = &schema{snapshot: recordsOf("server_roster", rosters.all, (*Tx).PutServerRoster)}
)

// ServerRoster returns the voters that the cluster should have, or nil.
func (s *Store) ServerRoster() *berthv1.ServerRoster {
	s.mu.Lock()
	defer s.mu.Unlock()
	return rosters.in(&s.live).Get(nil)
}

// PutServerRoster replaces the roster.
func (tx *Tx) PutServerRoster(r *berthv1.ServerRoster) { rosters.put(tx, r) }
