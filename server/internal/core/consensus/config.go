package consensus

import (
	"crypto/tls"
	"io"
	"log/slog"
	"net"
	"strings"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/hashicorp/raft"

	"github.com/berthd/berth/problem"
)

// MaxEntry is the size in bytes at which proposers split a change. Larger entries delay
// replication and group commit.
const MaxEntry = 64 << 10

// MaxLargeEntry is the size limit in bytes for the rare change that cannot be split.
const MaxLargeEntry = 2 << 20

// Config configures a Raft server.
type Config struct {
	// ID identifies the server permanently. If it is empty, one is generated at the first start
	// and kept in the stable store. A data directory with another ID is refused.
	ID string
	// Name is the server's human-readable name. It need not be unique.
	Name string
	// Cluster names the cluster. Servers with another name cannot join.
	Cluster string
	// DataDir contains the directory "raft" with all durable state. It is unused if Stores is set.
	DataDir string
	// FSM applies LogCommand entries, in batches if it is a raft.BatchingFSM.
	FSM raft.FSM
	// NewFSM returns an empty FSM, into which SaveSnapshot replays the log while there is no
	// leader. If nil, SaveSnapshot saves only entries applied since the server started.
	NewFSM func() raft.FSM
	// CheckSnapshot reports, without side effects, whether the FSM could restore a snapshot. It is
	// called before an operator's restore, because hashicorp/raft exits the process if FSM.Restore
	// fails then. If it is nil, only the checksum is verified.
	CheckSnapshot func(io.Reader) error
	// AmendSnapshot writes the state that is restored instead of the operator's snapshot. It may be nil.
	AmendSnapshot func(io.Reader, io.Writer) error
	Logger        *slog.Logger

	// Listener accepts Raft connections. Run closes it.
	Listener net.Listener
	// RaftAdvertise is the host:port at which other servers reach Listener, by default its
	// address.
	RaftAdvertise string
	// ServerTLS and ClientTLS secure Raft connections. If both are nil, TLS is disabled.
	ServerTLS, ClientTLS *tls.Config

	// GossipBind is the TCP and UDP host:port for gossip. Port 0 selects a free port.
	GossipBind string
	// GossipAdvertise is the host:port at which other servers reach gossip. It defaults to
	// GossipBind, or to a private address of the host if that is 0.0.0.0.
	GossipAdvertise string
	// GossipKey encrypts gossip, and has 16, 24 or 32 bytes. Empty disables encryption.
	GossipKey []byte
	// gossipKeys starts with GossipKey, and is nil without one.
	gossipKeys *memberlist.Keyring

	// GRPCAddress, HTTPAddress and Version are advertised to the other servers.
	GRPCAddress, HTTPAddress, Version string
	// FeatureLevel is advertised to the other servers.
	FeatureLevel uint32
	// MinFeatureLevel returns the feature level that a server needs to join. If nil, any level is
	// accepted.
	MinFeatureLevel func() uint32
	// AuthModes returns the values to advertise as Member.AuthMode and Member.ConfiguredAuthMode. It
	// may be nil.
	AuthModes func() (effective, configured string)
	// Revoked reports whether a server is barred from the cluster. It may be nil.
	Revoked func(id string) bool

	// BootstrapExpect is the number of initial servers, and must be the same on all of them. They
	// wait until they see each other, and then one bootstraps the cluster. With 1, the server
	// bootstraps immediately. With 0, it waits to be added to an existing cluster.
	BootstrapExpect int
	// FormerMember forbids a bootstrap, because the server is known to have belonged to a cluster.
	// A record in DataDir has the same effect.
	FormerMember bool
	// Join lists gossip addresses of other servers, and may include this server's own. They are
	// retried until another server responds.
	Join []string

	Timing Timing
	// A snapshot is taken if SnapshotThreshold entries have accumulated, which is checked every
	// SnapshotInterval, or earlier if applying them took seconds. TrailingLogs entries are kept
	// for lagging followers. The defaults are 16384, 2 min and 16384.
	SnapshotThreshold uint64
	SnapshotInterval  time.Duration
	TrailingLogs      uint64

	// For tests: Transport replaces Listener, Stores replaces DataDir, and StartGossip replaces
	// memberlist.
	Transport   raft.Transport
	Stores      *Stores
	StartGossip StartGossip
}

// Timing holds the cluster's timeouts. Zero values select the defaults.
type Timing struct {
	// Heartbeat is how long a follower waits for the leader before starting an election, and
	// Election is a candidate's timeout. With the defaults of 500 ms, a lost leader is detected
	// within 1 s.
	Heartbeat, Election time.Duration
	// Lease is how long a leader keeps its leadership without contact to a quorum. The default and
	// maximum is Heartbeat, so that the leader tolerates the same stalls as its followers and
	// steps down before they elect a new one.
	Lease time.Duration
	// Commit is how long the leader waits for another entry before it sends followers the commit
	// index on its own. The actual delay is up to twice this value. The default is only 10 ms,
	// because agent sessions on followers wait for the commit index.
	Commit time.Duration
	// DeadGrace is how long a server must be dead in both gossip and Raft before the leader
	// removes it. The default of 1 min is longer than an upgrade or a quick reboot. Removing the
	// first dead server of 3 or 5 gains no fault tolerance, and a server that returns within the
	// grace period can vote immediately.
	DeadGrace time.Duration
	// Reconcile is how often the leader compares the Raft configuration with gossip, in addition
	// to every change. The default is 1 s.
	Reconcile time.Duration
	// IO is the timeout of a call between servers, including the connection. The default is 10 s.
	IO time.Duration
	// Drain is how long Run waits for proposals in flight at shutdown. The default is 5 s.
	Drain time.Duration
}

// withDefaults replaces zero values with defaults.
func (t Timing) withDefaults() Timing {
	def := func(d *time.Duration, v time.Duration) {
		if *d == 0 {
			*d = v
		}
	}
	def(&t.Heartbeat, 500*time.Millisecond)
	def(&t.Election, t.Heartbeat)
	def(&t.Lease, t.Heartbeat)
	def(&t.Commit, 10*time.Millisecond)
	def(&t.DeadGrace, time.Minute)
	def(&t.Reconcile, time.Second)
	def(&t.IO, 10*time.Second)
	def(&t.Drain, 5*time.Second)
	return t
}

// withDefaults applies the defaults and validates the result.
func (c Config) withDefaults() (Config, error) {
	c.Timing = c.Timing.withDefaults()
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if c.AuthModes == nil {
		c.AuthModes = func() (string, string) { return "", "" }
	}
	if c.Revoked == nil {
		c.Revoked = func(string) bool { return false }
	}
	if c.SnapshotThreshold == 0 {
		c.SnapshotThreshold = 16384
	}
	if c.SnapshotInterval == 0 {
		c.SnapshotInterval = 2 * time.Minute
	}
	if c.TrailingLogs == 0 {
		c.TrailingLogs = 16384
	}
	var causes []*problem.Error
	bad := func(invalid bool, field, format string, args ...any) {
		if invalid {
			causes = append(causes, problem.New(problem.Invalid, field, format, args...))
		}
	}
	t := c.Timing
	bad(c.FSM == nil, "fsm", "there is no state machine")
	bad(c.DataDir == "" && c.Stores == nil, "data_dir", "must not be empty")
	bad(c.Listener == nil && c.Transport == nil, "raft", "there is no listener")
	bad(len(c.ID) > 128 || strings.ContainsAny(c.ID, "@ \t\n"), "id", "%q is longer than 128 bytes or contains white space or @", c.ID)
	bad(c.GossipBind == "" && c.StartGossip == nil, "gossip_bind", "must not be empty")
	bad((c.ServerTLS == nil) != (c.ClientTLS == nil), "tls", "server and client sides must both use TLS or neither")
	bad(c.BootstrapExpect < 0, "bootstrap_expect", "%d is negative", c.BootstrapExpect)
	bad(t.Lease > t.Heartbeat, "timing.lease", "%v is longer than the heartbeat timeout, %v", t.Lease, t.Heartbeat)
	bad(t.Election < t.Heartbeat, "timing.election", "%v is shorter than the heartbeat timeout, %v", t.Election, t.Heartbeat)
	bad(min(t.Heartbeat, t.Election, t.Lease) < 5*time.Millisecond, "timing.heartbeat", "the Raft timeouts must be 5 ms or more")
	bad(t.Commit < time.Millisecond, "timing.commit", "%v is under 1 ms", t.Commit)
	bad(min(t.DeadGrace, t.Reconcile, t.IO, t.Drain) < 0, "timing", "a duration is negative")
	bad(c.SnapshotInterval < 5*time.Millisecond, "snapshot_interval", "%v is under 5 ms", c.SnapshotInterval)
	if len(c.GossipKey) > 0 {
		var err error
		c.gossipKeys, err = memberlist.NewKeyring(nil, c.GossipKey)
		bad(err != nil, "gossip_key", "the key has %d bytes, but must have 16, 24 or 32", len(c.GossipKey))
	}
	return c, problem.Join(problem.Invalid, "invalid consensus configuration", causes)
}

// raftConfig converts c to hashicorp/raft's configuration.
func (c Config) raftConfig() *raft.Config {
	r := raft.DefaultConfig()
	r.LocalID = raft.ServerID(c.ID)
	r.Logger = raftLogger(c.Logger)
	r.HeartbeatTimeout = c.Timing.Heartbeat
	r.ElectionTimeout = c.Timing.Election
	r.LeaderLeaseTimeout = c.Timing.Lease
	r.CommitTimeout = c.Timing.Commit
	r.SnapshotThreshold = c.SnapshotThreshold
	r.SnapshotInterval = c.SnapshotInterval
	r.TrailingLogs = c.TrailingLogs
	// Each sync commits the entries that were queued during the previous sync. The queue must hold
	// a full group, or a single pipelining proposer would cause one sync per entry.
	r.MaxAppendEntries = maxGroup
	r.BatchApplyCh = true
	// A removed server keeps running as an idle follower, and can be added again without a
	// restart.
	r.ShutdownOnRemove = false
	r.NoLegacyTelemetry = true
	return r
}
