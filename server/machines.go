package server

import (
	"io"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/fleet/maintenance"
	"github.com/berthd/berth/server/internal/metal"
	"github.com/berthd/berth/server/internal/storage/volumes"
)

// amendSnapshot implements consensus.Config.AmendSnapshot.
func amendSnapshot(r io.Reader, w io.Writer) (bool, error) {
	restored, err := state.Read(r)
	if err != nil || !distrust(restored) {
		return false, err
	}
	return true, restored.View().Write(w)
}

// distrust keeps the leader from acting on the unfinished operations of a restored state, which may
// destroy newer data. It reports whether it changed the state.
func distrust(store *state.Store) bool {
	changed := metal.Distrust(store)
	changed = maintenance.Distrust(store) || changed
	view := store.View()
	for v := range view.Volumes("") {
		next := proto.CloneOf(volumes.Distrust(v, view.FeatureLevel()))
		if next.Intent = nil; !proto.Equal(next, v) {
			changed = true
			store.Update(view.Revision(), time.Now(), func(tx *state.Tx) { tx.PutVolume(next) })
		}
	}
	return changed
}

// seedFSM amends the snapshot that a new cluster starts from.
type seedFSM struct{ *replayFSM }

// Restore implements raft.FSM.
func (f seedFSM) Restore(r io.ReadCloser) error {
	err := f.replayFSM.Restore(r)
	if err == nil {
		distrust(f.store)
	}
	return err
}

// checkAgent returns an error if a node is a machine, which has no agent to open a stream to.
func checkAgent(node *berthv1.Node) error {
	if !node.IsMachine() {
		return nil
	}
	return problem.New(problem.Unsupported, "node", "%s is a bare-metal machine and has no agent", node.GetName()).
		WithRemedy("use berth machine console, power or sensors")
}
