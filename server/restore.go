package server

import (
	"io"
	"time"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/fleet/maintenance"
	"github.com/berthd/berth/server/internal/metal"
	"github.com/berthd/berth/server/internal/security/restored"
	"github.com/berthd/berth/server/internal/storage/volumes"
)

// amendSnapshot implements consensus.Config.AmendSnapshot.
func (s *Server) amendSnapshot(r io.Reader, w io.Writer) error {
	snapshot, err := state.Read(r)
	if err != nil {
		return err
	}
	distrust(snapshot)
	if err := restored.Amend(snapshot, s.store.View(), s.keyring.ResealUser, time.Now()); err != nil {
		return err
	}
	if waiting := restored.Unconfirmed(snapshot.View(), time.Now()); len(waiting) > 0 { // an older server would accept them
		need := berthv1.RequirementOf(&berthv1.Token{Unconfirmed: true})
		if need.Feature = "a snapshot of another cluster"; s.store.FeatureLevel() < need.Level {
			if err := s.cluster.features.checkServers(need); err != nil {
				return err
			}
		}
	}
	return snapshot.View().Write(w)
}

// distrust keeps the leader from acting on the unfinished operations of a restored state, which may
// destroy newer data.
func distrust(store *state.Store) {
	metal.Distrust(store)
	maintenance.Distrust(store)
	view := store.View()
	for v := range view.Volumes("") {
		next := proto.CloneOf(volumes.Distrust(v, view.FeatureLevel()))
		if next.Intent = nil; !proto.Equal(next, v) {
			store.Update(view.Revision(), time.Now(), func(tx *state.Tx) { tx.PutVolume(next) })
		}
	}
}

// seedFSM amends the snapshot that a new cluster starts from.
type seedFSM struct{ *replayFSM }

// Restore implements raft.FSM.
func (f seedFSM) Restore(r io.ReadCloser) error {
	if err := f.replayFSM.Restore(r); err != nil {
		return err
	}
	distrust(f.store)
	return restored.Amend(f.store, state.New().View(), nil, time.Now())
}
