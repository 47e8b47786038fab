package bench

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/berthd/berth/internal/lib/freeport"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server"
	"github.com/berthd/berth/server/inspect"
)

// startServer starts a server on loopback with on-disk stores.
func (r *run) startServer(ctx context.Context, group *errgroup.Group, dir string) error {
	join := ""
	if len(r.ports) > 0 {
		join = r.ports[0][gossipPort]
	}
	addrs, err := freeport.Addresses(gossipPort + 1)
	if err != nil {
		return err
	}
	s, err := r.plane.newServer(dir, addrs, join)
	if err != nil {
		return err
	}
	serverCtx, stop := context.WithCancel(ctx)
	exited := make(chan struct{})
	r.exited, r.ports = append(r.exited, exited), append(r.ports, addrs)
	r.servers, r.addresses, r.stops = append(r.servers, s), append(r.addresses, addrs[0]), append(r.stops, stop)
	group.Go(func() error {
		defer close(exited)
		if err := s.Run(serverCtx); ctx.Err() != nil || serverCtx.Err() == nil {
			return err
		}
		return nil // stopped on purpose
	})
	return nil
}

// gossipPort is the index of the gossip address among a server's addresses.
const gossipPort = 3

// newServer creates a server on the addresses for gRPC, HTTP, Raft and gossip.
// join is the gossip address of another server, or empty for the first.
func (p *Plane) newServer(dir string, addrs []string, join string) (*server.Server, error) {
	listeners := make([]net.Listener, gossipPort)
	for i := range listeners {
		l, err := net.Listen("tcp", addrs[i])
		if err != nil {
			return nil, fmt.Errorf("listening on loopback: %w", err)
		}
		listeners[i] = l
	}
	logger := slog.New(slog.DiscardHandler) // serious failures are returned as errors
	if p.Log != nil {
		logger = slog.New(p.Log).With("server", filepath.Base(dir))
	}
	cfg := server.Config{
		GRPCListener: listeners[0], HTTPListener: listeners[1], Logger: logger, Version: &berthv1.Version{Version: "bench"},
		Consensus: server.ConsensusConfig{
			Name: dir, Cluster: "bench", DataDir: dir, Listener: listeners[2], GossipBind: addrs[gossipPort],
			GRPCAddress: addrs[0], HTTPAddress: addrs[1], BootstrapExpect: p.Servers,
		},
	}
	if p.Nodes > smallFleetSize { // the servers share one process and one garbage collector, with a large heap
		cfg.Consensus.Timing.Heartbeat = 2 * time.Second
	}
	if p.noRecord {
		cfg.HistoryMaxSize = -1
	}
	if p.configure != nil {
		(*p.configure)(&cfg)
	}
	if join != "" {
		cfg.Consensus.Join = []string{join}
	}
	if err := secure(&cfg); err != nil {
		return nil, err
	}
	s, err := server.New(cfg)
	if err != nil {
		return nil, fmt.Errorf("creating a server: %w", err)
	}
	return s, nil
}

// waitLeader waits until there is a leader and all servers have joined the cluster.
func (r *run) waitLeader(ctx context.Context) (*server.Server, error) {
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil, fmt.Errorf("waiting for a leader: %w", ctx.Err())
		case <-tick.C:
		}
		var leader *server.Server
		formed := 0
		for i, s := range r.servers {
			if s.IsLeader() {
				leader = s
				r.leader.Store(int32(i))
			}
			if s.Store().View().ClusterID() != "" {
				formed++
			}
		}
		if leader != nil && formed == len(r.servers) {
			return leader, nil
		}
	}
}

// watchPlacements records when allocations and their acknowledgements become durable on the
// leader.
func (r *run) watchPlacements(ctx context.Context, leader *server.Server) error {
	store, seen := leader.Store(), leader.Store().Revision()
	placed, running := map[string]int{}, map[string]int{} // counts in the current batch of changes, by job
	for {
		watch := store.Watch(inspect.Topic{Table: inspect.TableAny})
		before, now := seen, time.Time{}
		ok := store.EachChange(seen, 1<<14, func(c *inspect.Change) {
			if c.Revision != seen {
				seen, now = c.Revision, time.Now()
			}
			r.count(c, placed, running, now)
		})
		if !ok { // the watch fell behind, so recount
			view := store.View()
			seen = view.Revision()
			r.recount(view)
		}
		for job := range placed {
			r.legs.update(job, func(j *timeline) { j.placed = now })
		}
		r.placed.addAll(placed, now)
		r.running.addAll(running, now)
		if ok && seen == before {
			select {
			case <-ctx.Done():
				watch.Close()
				return nil
			case <-watch.C:
			}
		}
		watch.Close()
	}
}

// count tallies a change that places an allocation of a large job or marks it as running. Jobs and
// the allocations of small jobs are recorded immediately.
func (r *run) count(c *inspect.Change, placed, running map[string]int, now time.Time) {
	switch before, after := c.Allocs(); {
	case c.Table == inspect.TableJobs:
		r.recordRegistration(c, now)
	case !after.Exists():
	case c.Kind == inspect.Created && strings.HasPrefix(after.Job(), smallPrefix):
		r.small.add(after.Job(), 1, now)
		r.legs.update(after.Job(), func(j *timeline) { j.placed = now })
	case strings.HasPrefix(after.Job(), smallPrefix):
	case c.Kind == inspect.Created:
		placed[after.Job()]++
	case before.Status() != berthv1.Alloc_running && after.Status() == berthv1.Alloc_running:
		running[after.Job()]++
	}
}

// recordRegistration records that the leader has applied a job.
func (r *run) recordRegistration(c *inspect.Change, now time.Time) {
	if job, _ := c.Item().(*berthv1.Job); c.Kind == inspect.Created {
		r.legs.update(job.GetName(), func(j *timeline) { j.proposed, j.registered = job.GetSubmitTime().AsTime(), now })
	}
}

// recount derives the missed changes from a view.
func (r *run) recount(view *inspect.View) {
	placed, running := map[string]int{}, map[string]int{}
	for a := range view.AllocRows() {
		if strings.HasPrefix(a.Job(), smallPrefix) {
			continue
		}
		placed[a.Job()]++
		if a.Status() == berthv1.Alloc_running {
			running[a.Job()]++
		}
	}
	now := time.Now()
	for job, n := range placed {
		r.placed.setTotal(job, n, now)
		r.running.setTotal(job, running[job], now)
	}
}
