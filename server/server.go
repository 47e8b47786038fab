// Package server composes a server from consensus, the state machine, the plan loop, agent
// dispatch and the API. Package command creates one for `berth server` and `berth agent -dev`.
// Tests and benchmarks create several in one process.
//
// New opens the stores and starts nothing, and Run blocks. Leader-only components are built from
// the state when this server becomes leader, and discarded when it loses leadership (leader.go).
package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"path/filepath"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"github.com/berthd/berth/internal/image/debimage"
	"github.com/berthd/berth/internal/lib/delay"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/api"
	"github.com/berthd/berth/server/internal/core/consensus"
	"github.com/berthd/berth/server/internal/core/dispatch"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/features"
	"github.com/berthd/berth/server/internal/fleet/rebalancer"
	"github.com/berthd/berth/server/internal/fleet/roster"
	"github.com/berthd/berth/server/internal/fleet/telemetry"
	"github.com/berthd/berth/server/internal/history"
	"github.com/berthd/berth/server/internal/image/imagestore"
	"github.com/berthd/berth/server/internal/network/ovndb"
	"github.com/berthd/berth/server/internal/security/keyring"
	"github.com/berthd/berth/server/internal/security/spiffe"
	"github.com/berthd/berth/server/internal/security/trust"
	"github.com/berthd/berth/server/internal/traffic/peering"
)

// Server is a Berth server.
type Server struct {
	cfg       Config
	log       *slog.Logger
	store     *state.Store
	consensus *consensus.Consensus
	cluster   *cluster
	dispatch  *dispatch.Dispatcher
	telemetry *telemetry.Store
	keyring   *keyring.Keyring
	spiffe    *spiffe.Authority

	peering *peering.Manager

	history   history.Config
	ovn       *ovndb.Service
	leader    *leader
	images    *imagestore.Keeper // nil if this server has no data directory
	api       *api.API
	transport *trust.Transport // nil without Config.Keys
	trust     *trust.Service
	grpc      *grpc.Server
	metrics   *prometheus.Registry
	fatal     chan error // capacity 1; receives a fatal error

	gossipKeysMu sync.Mutex
}

// New creates a server and opens its stores. A server that is never run must be closed.
func New(cfg Config) (*Server, error) {
	cfg, err := cfg.check()
	if err != nil {
		return nil, err
	}
	s := &Server{cfg: cfg, log: cfg.Logger, store: state.New(), metrics: prometheus.NewRegistry(), fatal: make(chan error, 1)}
	if cfg.History > 0 {
		s.store = state.NewSized(cfg.History)
	}
	s.secure()
	raftConfig := s.cfg.Consensus
	machine := fsm.New(s.store, s.fail)
	raftConfig.FSM = machine
	raftConfig.NewFSM = newEmptyFSM
	raftConfig.Logger = cfg.Logger.With("part", "consensus")
	raftConfig.CheckSnapshot, raftConfig.AmendSnapshot = s.checkSnapshot, s.amendSnapshot
	raftConfig.FeatureLevel = berthv1.FeatureLevel()
	raftConfig.MinFeatureLevel = func() uint32 { return max(s.store.FeatureLevel(), state.MinFeatureLevel) }
	if s.consensus, err = consensus.New(raftConfig); err != nil {
		return nil, err
	}
	s.cluster = newCluster(s.consensus, s.cfg)
	s.cluster.local = keyringPeer{server: s}
	s.cluster.features = &featureGate{store: s.store, servers: s.consensus, propose: s.cluster.Propose, log: s.log}
	s.cluster.roster = &roster.Keeper{Store: s.store, Cluster: s.consensus, Propose: s.cluster.Propose}
	if err := errors.Join(s.initTrust(), s.openImages()); err != nil {
		return nil, errors.Join(err, s.consensus.Close())
	}
	s.keyring = s.newKeyring()
	s.spiffe = spiffe.New(spiffe.Config{Store: s.store, Propose: s.cluster.Propose, Keyring: s.keyring, Federated: peerBundles})
	s.ovn = s.newOVN()
	s.telemetry = telemetry.New()
	s.dispatch = s.newDispatcher()
	s.peering = s.newPeering()
	s.leader = newLeader(s)
	s.consensus.OnLeadership(s.leader.runTerm)
	s.openHistory(machine)
	if err := s.newAPI(); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	registerMetrics(s)
	return s, nil
}

// openImages opens the image store next to the log.
func (s *Server) openImages() error {
	if s.cfg.Consensus.DataDir == "" {
		return nil
	}
	files, err := imagestore.Open(imagestore.Dir(s.cfg.Consensus.DataDir))
	if err != nil {
		return err
	}
	s.images = imagestore.NewKeeper(imagestore.Config{Files: files, State: s.store, Others: s.cluster.otherConns, Log: s.log.With("part", "images")})
	return s.metrics.Register(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "berth_image_files_missing", Help: "Files of the image store that this server lacks and could not fetch from another.",
	}, func() float64 { return float64(s.images.Missing()) }))
}

func (s *Server) newDispatcher() *dispatch.Dispatcher {
	c := dispatch.Config{
		ServerID: s.consensus.ID(), Region: s.cfg.Consensus.Cluster, Store: s.store, Proposer: s.cluster, Cluster: s.cluster,
		Keyring: s.keyring, SPIFFE: s.spiffe, Timing: s.cfg.Dispatch, Keys: s.cfg.Keys, Logger: s.cfg.Logger, ChassisSigner: s.ovn, Telemetry: s.telemetry,
		Endpoints: endpointsFunc(s.httpEndpoints),
	}
	if s.images != nil {
		c.Images, c.LocalImages, c.ImageCopier, c.ImageIndex = s.images, s.images.Files(), s.images, s.images.Files()
	}
	return dispatch.New(c)
}

func (s *Server) newAPI() (err error) {
	var files *imagestore.Store
	var builder *debimage.Builder
	if s.images != nil {
		files = s.images.Files()
		builder = debimage.NewBuilder(filepath.Join(s.cfg.Consensus.DataDir, "image-build"), s.cfg.ImageBuildCache)
		builder.MavenRepository = s.cfg.MavenRepository
	}
	s.api, err = api.New(api.Config{
		Auth:  s.cfg.Auth,
		Store: s.store, Leadership: s.cluster, Raft: s.cluster, Gossip: s.cluster, Proposer: s.leader,
		Keyring: s.keyring, SPIFFE: s.spiffe, ExportKeys: s.exportKeys, Telemetry: s.telemetry,
		Planner: s.leader, Streams: streams{s.dispatch, s.store}, Logger: s.cfg.Logger.With("part", "api"),
		Version: s.cfg.Version, Desk: s.leader.broker, Metrics: s.metrics, ServerTLS: s.cfg.ServerTLS, ClientTLS: s.cfg.ClientTLS,
		DialOptions: s.cfg.PeerOptions, Images: files, ImageKeeper: s.images, ImageBuilder: builder, Cluster: s.trust, CheckFeature: s.cluster.features.checkRequest,
		OnDemandOVN: s.onDemandOVN(), Development: s.cfg.Development, Process: s.process(), Peering: s.peering, History: s.history,
		Leader: features.Leader{OVN: s.ovn, Commit: s.cluster.Propose, SetPastUse: s.leader.setPastUse, Plan: func() rebalancer.Loop { return s.leader.loop.Load() }},
	})
	if err != nil {
		return err
	}
	options := append(s.transportOptions(), s.api.ServerOptions()...)
	s.grpc = grpc.NewServer(append(options, grpc.ForceServerCodecV2(dispatch.Codec()))...)
	s.api.Register(s.grpc)
	s.dispatch.Register(s.grpc)
	berthv1.RegisterKeyringPeerServiceServer(s.grpc, keyringPeer{server: s})
	berthv1.RegisterUsagePeerServiceServer(s.grpc, telemetry.PeerService{Store: s.telemetry})
	return nil
}

func (s *Server) process() *api.Process {
	p := &api.Process{DataDir: s.cfg.Consensus.DataDir, RecentLog: s.cfg.RecentLog}
	if c := s.cfg.ServerTLS; s.cfg.Keys == nil && c != nil && len(c.Certificates) > 0 && len(c.Certificates[0].Certificate) > 0 {
		p.Certificate = c.Certificates[0].Certificate[0]
	}
	return p
}

// fail stops Run because continuing would be unsafe.
func (s *Server) fail(err error) {
	select {
	case s.fatal <- err:
	default:
	}
}

// ID returns the server's ID.
func (s *Server) ID() string { return s.consensus.ID() }

// Store returns the state, for reading only.
func (s *Server) Store() *state.Store { return s.store }

// IsLeader reports whether this server is the leader.
func (s *Server) IsLeader() bool { return s.cluster.IsLeader() }

// Sessions returns the number of connected agents that have received their assignments.
func (s *Server) Sessions() int { return s.dispatch.Sessions() }

// Join contacts the servers at the given gossip addresses.
func (s *Server) Join(ctx context.Context, addresses []string) error {
	_, err := s.consensus.Join(ctx, addresses)
	return err
}

// Stats returns the consensus counters.
func (s *Server) Stats() consensus.Stats { return s.consensus.Stats() }

// Close closes the stores of a server that was never run.
func (s *Server) Close() error {
	if j := s.history.Journal; j != nil {
		j.Close()
	}
	return s.consensus.Close()
}

// Run serves until ctx is cancelled or this server has left the cluster. It then transfers
// leadership, gives calls time to finish, closes everything and returns nil. Otherwise it returns
// the error that stopped it.
func (s *Server) Run(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	// Keep serving the API and agents until leadership has been transferred.
	serving, stopServing := context.WithCancel(context.WithoutCancel(ctx))
	group.Go(func() error {
		defer stopServing()
		if err := s.consensus.Run(ctx); err != nil {
			return fmt.Errorf("running consensus: %w", err)
		}
		return ctx.Err()
	})
	group.Go(func() error { return s.cluster.run(serving) })
	group.Go(func() error { return ignoreShutdown(s.dispatch.Run(serving)) })
	if s.images != nil {
		group.Go(func() error { return ignoreShutdown(s.images.Run(serving)) })
	}
	group.Go(func() error {
		s.telemetry.Run(serving, telemetry.Config{
			DataDir: s.cfg.Consensus.DataDir, ClusterID: s.store.ClusterID, Log: s.log.With("part", "telemetry"),
		})
		return nil
	})
	if j := s.history.Journal; j != nil {
		group.Go(func() error { j.Run(serving); return nil })
	}
	group.Go(func() error { return s.runTrust(serving) })
	group.Go(func() error { s.ovn.Run(serving); return nil })
	group.Go(func() error { return s.api.Run(serving) })
	group.Go(func() error { return s.serveGRPC(serving) })
	group.Go(func() error { return s.serveHTTP(serving) })
	group.Go(func() error {
		select {
		case <-ctx.Done():
			return nil
		case err := <-s.fatal:
			return err
		case <-s.cluster.left:
			s.log.Info("this server has left the cluster and is shutting down")
			s.ovn.Leave(ctx)
			delay.Sleep(ctx, leaveResponseDelay)
			return context.Canceled
		}
	})
	return ignoreShutdown(group.Wait())
}

// ignoreShutdown ignores the error of a requested shutdown.
func ignoreShutdown(err error) error {
	if errors.Is(err, context.Canceled) {
		return nil
	}
	return err
}

func (s *Server) serveGRPC(ctx context.Context) error {
	stop := context.AfterFunc(ctx, s.grpc.Stop)
	defer stop()
	if err := s.grpc.Serve(s.cfg.GRPCListener); err != nil && ctx.Err() == nil {
		return fmt.Errorf("serving gRPC: %w", err)
	}
	return nil
}

func (s *Server) serveHTTP(ctx context.Context) error {
	h := s.api.HTTPServer()
	h.Handler = s.announceGRPCPort(h.Handler)
	stop := context.AfterFunc(ctx, func() {
		grace, cancel := context.WithTimeout(context.Background(), s.cfg.StopTimeout)
		defer cancel()
		if h.Shutdown(grace) != nil {
			_ = h.Close() // abort the requests that did not finish in time
		}
	})
	defer stop()
	serve := func() error { return h.Serve(s.cfg.HTTPListener) }
	if s.transport != nil && s.transport.Permissive && s.transport.Legacy == nil {
		serve = func() error { return h.Serve(s.transport.MixedHTTP(s.cfg.HTTPListener)) }
	} else if s.cfg.ServerTLS != nil {
		serve = func() error { return h.ServeTLS(s.cfg.HTTPListener, "", "") }
	}
	if err := serve(); err != nil && !errors.Is(err, http.ErrServerClosed) && ctx.Err() == nil {
		return fmt.Errorf("serving HTTP: %w", err)
	}
	return nil
}

// streams adapts dispatch's streams to the API's interface.
type streams struct {
	dispatch *dispatch.Dispatcher
	store    *state.Store
}

// Open implements api.Streams.
func (s streams) Open(ctx context.Context, nodeID string, order *berthv1.StreamOrder) (api.Stream, error) {
	if err := checkAgent(s.store.NodesOf([]string{nodeID})[0]); err != nil {
		return nil, err
	}
	return s.dispatch.Open(ctx, nodeID, order)
}
