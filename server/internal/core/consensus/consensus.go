package consensus

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/berthd/berth/internal/lib/wake"
	"github.com/berthd/berth/problem"
)

// Keys in the stable store, in addition to Raft's own.
var (
	keyServerID    = []byte("berth/server-id")
	keySet         = []byte("berth/raft-set")
	keyKnownGossip = []byte("berth/known-gossip")
)

// Consensus is one server's participation in Raft and gossip.
type Consensus struct {
	conf   Config
	logger *slog.Logger
	stores *Stores
	disk   *failStopLog
	log    *meteredLog // counts writes to disk
	fsm    *meteredFSM

	duties []func(ctx context.Context, term uint64)

	// running is set only while Run is active.
	running   atomic.Pointer[running]
	elections atomic.Uint64
	// transferred is when this server last began or finished a leadership transfer.
	transferred atomic.Pointer[time.Time]

	changed  chan struct{} // capacity 1; see MembershipChanged
	observed chan struct{} // capacity 1; see Observed

	expelling sync.Map // IDs of the servers for which Expel is running
}

// running holds the components that exist while Run is active.
type running struct {
	raft   *raft.Raft
	trans  *trackingTransport
	gossip *pool

	// wake wakes housekeeping, reconcile wakes the leader's reconciler, and renew restarts the
	// leader's duties. Each has capacity 1, so signals coalesce.
	wake, reconcile, renew chan struct{}

	mu   sync.Mutex
	self Member // advertised to the other servers

	// calls tracks pending Raft calls. hashicorp/raft never answers calls that are queued at
	// shutdown, so Raft is shut down only after they have returned.
	callsMu sync.Mutex
	closing bool
	calls   sync.WaitGroup
	left    atomic.Bool
}

// New validates the configuration and opens the stores, and starts nothing. A Consensus that is
// never run must be closed.
func New(conf Config) (*Consensus, error) {
	conf, err := conf.withDefaults()
	if err != nil {
		return nil, err
	}
	stores := conf.Stores
	if stores == nil {
		if stores, err = openStores(conf.DataDir, conf.Logger); err != nil {
			return nil, err
		}
	}
	disk := newFailStopLog(stores.Log)
	c := &Consensus{conf: conf, stores: stores, disk: disk, log: &meteredLog{LogStore: disk}, fsm: newMeteredFSM(conf.FSM),
		changed: make(chan struct{}, 1), observed: make(chan struct{}, 1)}
	if err := c.loadID(); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	c.logger = conf.Logger.With("server", c.conf.ID)
	if conf.StartGossip == nil {
		c.conf.StartGossip = startMemberlist(c.conf)
	}
	if err := c.checkBootstrap(); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// Close closes the stores of a Consensus that was not run. Run closes them itself.
func (c *Consensus) Close() error {
	if c.stores.Close == nil {
		return nil
	}
	return c.stores.Close()
}

// ID returns the server's ID.
func (c *Consensus) ID() string { return c.conf.ID }

// loadID generates the ID, or checks it against the one in the data directory.
func (c *Consensus) loadID() error {
	storedID, err := c.stores.Stable.Get(keyServerID)
	if err != nil && err.Error() != "not found" {
		return storeProblem(c.stores.dir, stableFile, err)
	}
	switch {
	case len(storedID) == 0 && c.conf.ID == "":
		c.conf.ID = newID()
	case len(storedID) > 0 && c.conf.ID == "":
		c.conf.ID = string(storedID)
	case len(storedID) > 0 && c.conf.ID != string(storedID):
		return problem.New(problem.Conflict, c.path(stableFile), "the data belongs to server %s, not to %s", storedID, c.conf.ID).
			WithRemedy("start the server with its own data directory, or with an empty one")
	}
	if c.conf.Revoked(c.conf.ID) {
		return problem.New(problem.Conflict, c.path(stableFile), "the data belongs to server %s, which was revoked", c.conf.ID).
			WithRemedy("empty the data directory, and run `berth cluster join` with a new server token")
	}
	if len(storedID) > 0 {
		return nil
	}
	if err := c.stores.Stable.Set(keyServerID, []byte(c.conf.ID)); err != nil {
		return storeProblem(c.stores.dir, stableFile, err)
	}
	return nil
}

// path returns the path of a store file, for use in messages.
func (c *Consensus) path(name string) string { return filepath.Join(c.stores.dir, name) }

// newID returns a random version 4 UUID.
func newID() string {
	var b [16]byte
	_, _ = rand.Read(b[:]) // never fails
	b[6], b[8] = b[6]&0x0f|0x40, b[8]&0x3f|0x80
	h := hex.EncodeToString(b[:])
	return h[:8] + "-" + h[8:12] + "-" + h[12:16] + "-" + h[16:20] + "-" + h[20:]
}

// OnLeadership registers a leader-only task, and must be called before Run. Whenever this server
// becomes leader and has applied all earlier entries, each f runs in its own goroutine. ctx is
// cancelled when leadership is lost. f must then return promptly, because the next term waits for
// it. After a snapshot restore, ctx is cancelled and f is called again with the new state.
func (c *Consensus) OnLeadership(f func(ctx context.Context, term uint64)) {
	c.duties = append(c.duties, f)
}

// Run participates in the cluster until ctx is cancelled. It then transfers leadership, waits for
// proposals in flight, closes everything and returns nil. It returns an error if it cannot start,
// or if the log cannot be written, as on a full disk.
func (c *Consensus) Run(ctx context.Context) (err error) {
	defer func() { err = errors.Join(err, c.Close()) }()
	r, err := c.start()
	if err != nil {
		return err
	}
	inner, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	var wg sync.WaitGroup
	wg.Go(func() { c.housekeep(inner, r) })
	wg.Go(func() { c.join(inner, r) })
	wg.Go(func() { c.lead(inner, r) })
	wg.Go(func() { c.nudge(inner, r) })
	var failure error
	select {
	case <-ctx.Done():
		c.logger.Info("stopping")
	case <-c.disk.failed:
		failure = writeProblem(c.path(walDir), c.disk.failure())
		c.logger.Error("stopping: the log cannot be written", "error", failure)
	}
	if r.raft.State() == raft.Leader && !r.left.Load() {
		c.stepDown(context.WithoutCancel(ctx), r)
	}
	r.drain(c.conf.Timing.Drain)
	cancel()
	wg.Wait()
	if failure == nil {
		c.shutdownSnapshot(r)
	}
	c.running.Store(nil)
	close(r.trans.closing)
	err = r.gossip.Close()
	return errors.Join(failure, err, r.raft.Shutdown().Error())
}

// start starts the transport, Raft and gossip.
func (c *Consensus) start() (_ *running, err error) {
	trans, resolve := c.conf.Transport, c.addressOf
	if trans == nil {
		s, err := newStreamLayer(c.conf)
		if err != nil {
			return nil, errors.Join(err, c.conf.Listener.Close())
		}
		resolve = func(id raft.ServerID, configured raft.ServerAddress) raft.ServerAddress {
			return target(id, c.addressOf(id, configured))
		}
		trans = raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
			Stream: s, MaxPool: 4, Timeout: c.conf.Timing.IO, Logger: raftLogger(c.conf.Logger),
		})
	}
	r := &running{trans: newTrackingTransport(trans, c.conf.Timing.Heartbeat, c.conf.Timing.IO, resolve),
		wake: make(chan struct{}, 1), reconcile: make(chan struct{}, 1), renew: make(chan struct{}, 1)}
	r.trans.replicatesTo, r.trans.tail = c.replicatesTo, &c.log.tail
	cache, err := raft.NewLogCache(cachedEntries, c.log)
	if err != nil {
		return nil, err
	}
	in, conf := newInbox(r.trans), c.conf.raftConfig()
	conf.Logger = filteredRaftLogger(c.conf.Logger, c.isExpected)
	err = guard(func() (err error) {
		r.raft, err = raft.NewRaft(conf, c.fsm, cache, c.stores.Stable, c.stores.Snapshots, in)
		return err
	})
	if err != nil {
		return nil, errors.Join(storeProblem(c.stores.dir, "", fmt.Errorf("replaying the log: %w: %w", errDamaged, err)), in.Close())
	}
	in.raft.Store(r.raft)
	set, _ := c.stores.Stable.Get(keySet)
	r.self = Member{ID: c.conf.ID, Name: c.conf.Name, State: Alive, RaftAddress: string(trans.LocalAddr()), GRPCAddress: c.conf.GRPCAddress,
		HTTPAddress: c.conf.HTTPAddress, Version: c.conf.Version, Cluster: c.conf.Cluster, Expect: c.conf.BootstrapExpect,
		Formed: formed(r.raft), Set: string(set), FeatureLevel: c.conf.FeatureLevel}
	r.self.AuthMode, r.self.ConfiguredAuthMode = c.conf.AuthModes()
	gossip, err := c.conf.StartGossip(r.self, func() { wake.Signal(r.wake); wake.Signal(r.reconcile); wake.Signal(c.observed) })
	if err != nil {
		return nil, errors.Join(err, r.raft.Shutdown().Error())
	}
	r.gossip = &pool{Gossip: gossip, barred: c.barred}
	c.running.Store(r)
	return r, nil
}

// formed reports whether the server has a Raft configuration.
func formed(r *raft.Raft) bool { return len(r.GetConfiguration().Configuration().Servers) > 0 }

// components returns the running components, or a problem if Run is not active.
func (c *Consensus) components() (*running, error) {
	if r := c.running.Load(); r != nil {
		return r, nil
	}
	return nil, problem.New(problem.Unavailable, "", "%w: the server is starting or stopping", ErrNotLeader).WithRemedy("try again, or ask another server")
}

// begin registers a call that waits for Raft. The caller must call r.calls.Done.
func (r *running) begin() bool {
	r.callsMu.Lock()
	defer r.callsMu.Unlock()
	if !r.closing {
		r.calls.Add(1)
	}
	return !r.closing
}

// drain refuses new calls and waits for pending calls, up to a timeout. The timeout expires only
// if the disk hangs, because a leader without a quorum steps down and fails its calls.
func (r *running) drain(timeout time.Duration) {
	r.callsMu.Lock()
	r.closing = true
	r.callsMu.Unlock()
	done := make(chan struct{})
	go func() { r.calls.Wait(); close(done) }()
	t := time.NewTimer(timeout)
	defer t.Stop()
	select {
	case <-done:
	case <-t.C:
	}
}

// stepDown transfers leadership to another voter, if there is one, to avoid an election timeout.
func (c *Consensus) stepDown(ctx context.Context, r *running) {
	ctx, cancel := context.WithTimeout(ctx, c.conf.Timing.Drain)
	defer cancel()
	if !c.hasOtherVoter(r) {
		return
	}
	if err := c.TransferLeadership(ctx, ""); err != nil {
		c.logger.Info("leadership transfer timed out; the other servers will elect a leader", "error", err)
	}
}

// shutdownSnapshotEntries is the minimum number of entries since the last snapshot for which a
// snapshot is taken at shutdown. Replaying that many entries, of up to 64 KiB each, takes longer
// than loading the resulting state.
const shutdownSnapshotEntries = 1024

// shutdownSnapshot takes a snapshot at shutdown to shorten the next start.
func (c *Consensus) shutdownSnapshot(r *running) {
	var newest uint64
	if snapshots, err := c.stores.Snapshots.List(); err == nil && len(snapshots) > 0 {
		newest = snapshots[0].Index
	}
	if r.raft.AppliedIndex() < newest+shutdownSnapshotEntries {
		return
	}
	if err := r.raft.Snapshot().Error(); err != nil {
		c.logger.Warn("cannot write the shutdown snapshot; the next start will take longer", "error", err)
	}
}

// hasOtherVoter reports whether another server is a voter.
func (c *Consensus) hasOtherVoter(r *running) bool {
	return slices.ContainsFunc(r.raft.GetConfiguration().Configuration().Servers, func(s raft.Server) bool {
		return s.Suffrage == raft.Voter && string(s.ID) != c.conf.ID
	})
}

// addressOf returns a server's current address. Gossip learns a new address before the Raft
// configuration can, which matters when all addresses change together.
func (c *Consensus) addressOf(id raft.ServerID, configured raft.ServerAddress) raft.ServerAddress {
	if r := c.running.Load(); r != nil {
		for _, m := range r.gossip.Members() {
			if m.ID == string(id) && m.State == Alive && m.RaftAddress != "" {
				return raft.ServerAddress(m.RaftAddress)
			}
		}
	}
	return hostPort(configured)
}
