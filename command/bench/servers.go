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

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server"
	"github.com/berthd/berth/server/consensus"
	"github.com/berthd/berth/server/state"
)

// freePorts stands for four free ports of loopback: gRPC, HTTP, Raft, gossip.
var freePorts = []string{"127.0.0.1:0", "127.0.0.1:0", "127.0.0.1:0", "127.0.0.1:0"}

// startServer starts one server on ports of loopback, with its stores on disk.
func (r *run) startServer(ctx context.Context, group *errgroup.Group, dir string) error {
	join := ""
	if len(r.ports) > 0 {
		join = r.ports[0][gossipPort]
	}
	s, at, err := r.plane.server(dir, freePorts, join)
	if err != nil {
		return err
	}
	own, stop := context.WithCancel(ctx)
	ended := make(chan struct{})
	r.ended, r.ports = append(r.ended, ended), append(r.ports, at)
	r.servers, r.address, r.stops = append(r.servers, s), append(r.address, at[0]), append(r.stops, stop)
	group.Go(func() error {
		defer close(ended)
		if err := s.Run(own); ctx.Err() != nil || own.Err() == nil {
			return err
		}
		return nil // it was stopped
	})
	return nil
}

// gossipPort is the place of that port among a server's.
const gossipPort = 3

// server makes a server on ports as freePorts, and gives those that it has. join is the gossip
// address of another server; empty: there is none yet.
func (p *Plane) server(dir string, ports []string, join string) (*server.Server, []string, error) {
	listeners := make([]net.Listener, len(ports))
	at := make([]string, len(ports))
	for i := range listeners {
		l, err := net.Listen("tcp", ports[i])
		if err != nil {
			return nil, nil, fmt.Errorf("listening on loopback: %w", err)
		}
		listeners[i], at[i] = l, l.Addr().String()
	}
	if err := listeners[gossipPort].Close(); err != nil {
		return nil, nil, err
	}
	logger := slog.New(slog.DiscardHandler) // what matters ends the run with an error
	if p.Log != nil {
		logger = slog.New(p.Log).With("server", filepath.Base(dir))
	}
	cfg := server.Config{
		GRPCListener: listeners[0], HTTPListener: listeners[1], Logger: logger, Version: &berthv1.Version{Version: "bench"},
		Consensus: consensus.Config{
			Name: dir, Cluster: "bench", DataDir: dir, Listener: listeners[2], GossipBind: at[gossipPort],
			GRPCAddress: at[0], HTTPAddress: at[1], BootstrapExpect: p.Servers,
		},
	}
	if p.Nodes > fewAgents { // they share one process, and one garbage collector, with a large heap
		cfg.Consensus.Timing.Heartbeat = 2 * time.Second
	}
	if join != "" {
		cfg.Consensus.Join = []string{join}
	}
	if err := secure(&cfg); err != nil {
		return nil, nil, err
	}
	s, err := server.New(cfg)
	if err != nil {
		return nil, nil, fmt.Errorf("making a server: %w", err)
	}
	return s, at, nil
}

// waitLeader waits until a server leads and the others have heard of the cluster.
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

// watchPlacements notes when allocations become durable, and when their agents'
// acknowledgements do, by the leader's state.
func (r *run) watchPlacements(ctx context.Context, leader *server.Server) error {
	store, seen := leader.Store(), leader.Store().Revision()
	placed, running := map[string]int{}, map[string]int{} // of the changes at hand, by job
	for {
		watch := store.Watch(state.Topic{Table: state.TableAny})
		before, now := seen, time.Time{}
		ok := store.EachChange(seen, 1<<14, func(c *state.Change) {
			if c.Revision != seen {
				seen, now = c.Revision, time.Now()
			}
			r.count(c, placed, running, now)
		})
		if !ok { // it was outrun: count anew
			view := store.View()
			seen = view.Revision()
			r.recount(view)
		}
		for job := range placed {
			r.legs.note(job, func(j *journey) { j.placed = now })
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

// count counts an allocation of a large job that a change has placed, or says to be running. Jobs, and the
// allocations of small ones, are noted at once.
func (r *run) count(c *state.Change, placed, running map[string]int, now time.Time) {
	switch before, after := c.Allocs(); {
	case c.Table == state.TableJobs:
		r.registered(c, now)
	case !after.Exists():
	case c.Kind == state.Created && strings.HasPrefix(after.Job(), smallPrefix):
		r.small.add(after.Job(), 1, now)
		r.legs.note(after.Job(), func(j *journey) { j.placed = now })
	case strings.HasPrefix(after.Job(), smallPrefix):
	case c.Kind == state.Created:
		placed[after.Job()]++
	case before.Status() != berthv1.Alloc_running && after.Status() == berthv1.Alloc_running:
		running[after.Job()]++
	}
}

// registered notes that a job has come to the leader's state.
func (r *run) registered(c *state.Change, now time.Time) {
	if job, _ := c.Item().(*berthv1.Job); c.Kind == state.Created {
		r.legs.note(job.GetName(), func(j *journey) { j.proposed, j.registered = job.GetSubmitTime().AsTime(), now })
	}
}

// recount notes what the changes that were missed must have been.
func (r *run) recount(view *state.View) {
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
		r.placed.reach(job, n, now)
		r.running.reach(job, running[job], now)
	}
}
