package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/consensus"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/image/imagestore"
	"github.com/berthd/berth/server/internal/security/restored"
)

// OpenSurvivor opens a stopped server's data directory for recovery and returns the state stored there.
func OpenSurvivor(ctx context.Context, dataDir string) (*consensus.Survivor, *state.View, error) {
	replay := newReplayFSM()
	survivor, err := consensus.OpenSurvivor(ctx, dataDir, replay)
	if err != nil {
		return nil, nil, err
	}
	if replay.err != nil {
		_ = survivor.Close()
		return nil, nil, replay.err
	}
	distrust(replay.store) // the survivor may lack the latest entries
	return survivor, replay.store.View(), nil
}

// Seed fills a new server's data directory with the state of a snapshot file. It returns the credentials
// that are disabled until an administrator confirms them.
func Seed(dataDir string, snapshot io.Reader) ([]*berthv1.UnconfirmedCredential, error) {
	seed := seedFSM{newReplayFSM()}
	if err := consensus.Seed(dataDir, snapshot, seed); err != nil {
		return nil, err
	}
	return restored.Unconfirmed(seed.store.View(), time.Now()), nil
}

// SeedImages adds files to the image store in the data directory of a stopped server. read calls add
// for each file.
func SeedImages(dataDir string, read func(add func(digest string, content io.Reader) error) error) error {
	dir := imagestore.Dir(dataDir)
	store, err := imagestore.Open(dir)
	if err != nil {
		return err
	}
	err = read(func(want string, content io.Reader) error {
		_, err := store.Add(content, func(digest string) error {
			if digest != want {
				return fmt.Errorf("image file %s has the digest %s", want, digest)
			}
			return nil
		})
		return err
	})
	return errors.Join(err, consensus.InheritOwner(dataDir, filepath.Base(dir)))
}

// replayFSM is an FSM with its own store, for replaying the log outside Raft.
type replayFSM struct {
	*fsm.FSM
	store *state.Store
	err   error // error of the first entry that this version cannot read
}

func newReplayFSM() *replayFSM {
	r := &replayFSM{store: state.New()}
	r.FSM = fsm.New(r.store, func(err error) { r.err = cmp.Or(r.err, err) })
	return r
}

// Snapshot implements raft.FSM. It fails if an entry was skipped.
func (r *replayFSM) Snapshot() (raft.FSMSnapshot, error) {
	if r.err != nil {
		return nil, r.err
	}
	return r.FSM.Snapshot()
}

// newEmptyFSM implements consensus.Config.NewFSM.
func newEmptyFSM() raft.FSM { return newReplayFSM() }
