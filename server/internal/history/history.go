// Package history is the server's feature for the history and for accounting (docs/develop/design/state.md).
//
// Package recorder derives records from the Raft log, and package journal stores them. This package serves them, and commits
// notes on what the log would otherwise lack: calls that change no state, and the last output of jobs. It also
// replicates both the journal and package telemetry's archive of measurements.
//
// A damaged file is renamed to history.db.damaged, and the history is copied from the other servers. The restore of this
// cluster's snapshot keeps the history. That of another cluster's renames history.db and usage.db with the suffix .previous.
package history

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/history/journal"
	"github.com/berthd/berth/server/internal/history/recorder"
)

// Config holds a server's history. Without a Journal, the server keeps none.
type Config struct {
	Journal  *journal.Journal
	Recorder *recorder.Recorder
	// Name is this server's name.
	Name string
	// Peers returns the other live servers. It may be nil.
	Peers func() []Peer
	// Dial returns the connection to a server's gRPC address.
	Dial func(address string) (*grpc.ClientConn, error)
}

// Service serves the history.
type Service struct {
	berthv1.UnimplementedHistoryServiceServer
	berthv1.UnimplementedHistoryPeerServiceServer
	*feature.Host
	cfg   Config
	log   *slog.Logger
	calls chan *berthv1.HistoryEvent // waiting to be committed

	replicas []*replica

	pastUseErr atomic.Pointer[error] // the result of the last update
	replaying  atomic.Bool

	recentMu sync.Mutex
	recent   map[string]time.Time // see repeats

	mu        sync.Mutex
	peersAt   time.Time // when peerFound was fetched
	peerFound []feature.Problem
}

// New returns the service, and starts nothing.
func New(h *feature.Host, cfg Config) *Service {
	s := &Service{Host: h, cfg: cfg, log: h.Log.With("feature", "history"), calls: make(chan *berthv1.HistoryEvent, maxQueuedCalls)}
	if cfg.Peers == nil {
		s.cfg.Peers = func() []Peer { return nil }
	}
	if h.Telemetry != nil {
		s.replicas = append(s.replicas, usageReplica(h.Telemetry))
	}
	if cfg.Journal != nil {
		s.replicas = append(s.replicas, s.journalReplica())
	}
	return s
}

// Feature declares the feature.
func (s *Service) Feature() feature.Feature {
	f := feature.Feature{Permissions: permissions, Health: feature.HealthSource{Find: s.findProblems}, Register: func(r grpc.ServiceRegistrar) {
		berthv1.RegisterHistoryServiceServer(r, s)
		berthv1.RegisterHistoryPeerServiceServer(r, s)
	}}
	if s.cfg.Journal == nil {
		return f
	}
	gauge := func(name, help string, value func(journal.Status) int64) prometheus.Collector {
		return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, func() float64 { return float64(value(s.cfg.Journal.Status())) })
	}
	f.Loops = map[string]func(context.Context){"job-output": s.collectOutput}
	f.Metrics = []prometheus.Collector{
		gauge("berth_history_bytes", "Bytes in use in this server's history file.", func(st journal.Status) int64 { return st.Bytes }),
		gauge("berth_history_gaps", "Periods whose history this server lacks.", func(st journal.Status) int64 { return int64(max(len(st.Spans)-1, 0)) }),
	}
	return f
}

// Run runs the loops of every server until ctx is cancelled.
func (s *Service) Run(ctx context.Context) {
	var wg sync.WaitGroup
	start := func(name string, run func(context.Context)) {
		wg.Go(func() {
			controller.Supervise(ctx, s.log, name, func(ctx context.Context) error { run(ctx); return nil })
		})
	}
	for _, r := range s.replicas { // concurrently, because the first copy of a journal can take minutes
		start("history-copy", func(ctx context.Context) { r.run(ctx, s.cfg.Peers, s.log) })
	}
	if s.cfg.Journal != nil {
		start("history-calls", s.commitCalls)
	}
	wg.Wait()
}

// synced returns the journal with the records of every applied entry. If they cannot be written, the older ones can
// still be read.
func (s *Service) synced() (*journal.Journal, error) {
	if s.cfg.Journal == nil {
		return nil, problem.New(problem.Unsupported, "", "this server has no data directory, and keeps no history")
	}
	_ = s.cfg.Journal.Sync()
	return s.cfg.Journal, nil
}
