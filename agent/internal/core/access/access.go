// Package access serves user requests on allocations: logs, files, exec, tunnels, signals and restarts. For
// VMs it also serves consoles, displays, power control, snapshots and disk copies. Each request
// arrives as a StreamOrder over the agent's session, and is served on a stream that the agent
// opens to the server.
//
// No path or symbolic link reaches outside an allocation's directory, and only regular files are
// read. An exec is killed when its stream closes.
package access

import (
	"context"
	"log/slog"
	"sync"

	"google.golang.org/grpc"

	"github.com/berthd/berth/agent/internal/core/runner"
	"github.com/berthd/berth/agent/internal/storage/manager"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Allocs is the part of the runner that this package uses.
type Allocs interface {
	Find(prefix string) (*runner.AllocInfo, error)
	Running(prefix, task string) (drivers.Driver, *drivers.Task, error)
	Signal(ctx context.Context, prefix, task, signal string) error
	Restart(prefix, task string) error
	StartEmpty(allocID string) error
	HandOver(ctx context.Context, id, successor string, stream runner.Talk) error
}

// Server serves streams.
type Server struct {
	allocs  Allocs
	disks   Copies
	devices Devices
	pools   *manager.Manager
	log     *slog.Logger

	ceph      func(context.Context, *berthv1.CephOrder) (*berthv1.CephResult, error)
	conductor Conductor
	withdraw  func(context.Context, *berthv1.DrainAllocRequest) error
	host      HostActions

	dataDir   string
	recentLog func() string

	clearConditions func(types []string) (cleared []string, err error)

	prefetcher Prefetcher
	tunnels    tunnelCounts

	networks   Networks
	capturesMu sync.Mutex
	captures   map[string]int // running captures by allocation ID
}

// New returns a Server.
func New(allocs Allocs, copies Copies, log *slog.Logger) *Server {
	return &Server{allocs: allocs, disks: copies, log: log}
}

// clientStream is the agent's end of a stream.
type clientStream = grpc.BidiStreamingClient[berthv1.StreamFrame, berthv1.StreamFrame]

// sender serializes sends, because gRPC allows only one at a time.
type sender struct {
	mu     sync.Mutex
	stream clientStream
}

func (s *sender) send(f *berthv1.StreamFrame) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.stream.Send(f)
}

// Serve handles one request from a server and sends the result in the last frame. It returns when
// the request is complete, ctx is cancelled or the stream closes.
func (s *Server) Serve(ctx context.Context, order *berthv1.StreamOrder, stream grpc.BidiStreamingClient[berthv1.StreamFrame, berthv1.StreamFrame]) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	out := &sender{stream: stream}
	incoming, served := make(chan *berthv1.StreamFrame), make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		defer cancel() // the client disconnected
		for {
			f, err := stream.Recv()
			if err != nil {
				return
			}
			select {
			case incoming <- f:
			case <-served: // discard frames that arrive after the request is complete
			case <-ctx.Done():
				return
			}
		}
	})
	err := s.serve(ctx, order, out, incoming)
	close(served)
	last := &berthv1.StreamFrame{Body: &berthv1.StreamFrame_Done{Done: true}}
	if err != nil {
		s.log.Debug("allocation request failed", "error", err)
		last.Body = &berthv1.StreamFrame_Problem{Problem: problem.From(err).Proto()}
	}
	_ = out.send(last)
	_ = stream.CloseSend()
	wg.Wait() // the server closes the stream after reading the last frame
}

// serveExec runs a command in a task, or in a debug container that the server has admitted.
func (s *Server) serveExec(ctx context.Context, order *berthv1.StreamOrder, out *sender, in <-chan *berthv1.StreamFrame) error {
	if debug := order.GetDebug(); debug != nil {
		return s.exec(ctx, debug, out, in)
	}
	if order.GetExec().GetDebugImage() != "" { // an older server has passed the field on without checking the image
		return problem.New(problem.Unsupported, "debug_image", "the server cannot admit debug containers").WithRemedy("upgrade the servers")
	}
	return s.exec(ctx, order.GetExec(), out, in)
}

var errOldServers = problem.New(problem.Unsupported, "", "the node's agent is newer than the servers, which therefore cannot create, rename or delete its directories").
	WithRemedy("upgrade all servers")

func (s *Server) serve(ctx context.Context, order *berthv1.StreamOrder, out *sender, in <-chan *berthv1.StreamFrame) error {
	switch o := order.GetOrder().(type) {
	case *berthv1.StreamOrder_Logs:
		return s.logs(ctx, o.Logs, out)
	case *berthv1.StreamOrder_Exec, *berthv1.StreamOrder_Debug:
		return s.serveExec(ctx, order, out, in)
	case *berthv1.StreamOrder_ListFiles:
		return s.listFiles(o.ListFiles, out)
	case *berthv1.StreamOrder_StatFile:
		return s.statFile(o.StatFile, out)
	case *berthv1.StreamOrder_DiskUsage:
		return s.diskUsage(ctx, o.DiskUsage, out)
	case *berthv1.StreamOrder_AllocStats:
		return s.stats(ctx, o.AllocStats, out)
	case *berthv1.StreamOrder_ReadFile:
		return s.readFile(ctx, o.ReadFile, out)
	case *berthv1.StreamOrder_CreateVolume, *berthv1.StreamOrder_DeleteVolume, *berthv1.StreamOrder_RenameVolume:
		return errOldServers
	case *berthv1.StreamOrder_Volume:
		return s.servePool(ctx, o.Volume, out, in)
	case *berthv1.StreamOrder_Ceph:
		return s.serveCeph(ctx, o.Ceph, out)
	case *berthv1.StreamOrder_Signal:
		return s.allocs.Signal(ctx, o.Signal.GetAllocId(), o.Signal.GetTask(), o.Signal.GetSignal())
	case *berthv1.StreamOrder_Restart:
		return s.allocs.Restart(o.Restart.GetAllocId(), o.Restart.GetTask())
	case *berthv1.StreamOrder_SendDisk, *berthv1.StreamOrder_Recycle:
		return s.serveDisks(order)
	case *berthv1.StreamOrder_HandOver:
		return s.allocs.HandOver(ctx, o.HandOver.GetAllocId(), o.HandOver.GetSuccessorId(), &migrationStream{ctx, out, in})
	case *berthv1.StreamOrder_DeviceStats, *berthv1.StreamOrder_PartitionDevice:
		return s.serveDevices(ctx, order, out)
	case *berthv1.StreamOrder_ClearConditions:
		return s.serveConditions(o.ClearConditions, out)
	case *berthv1.StreamOrder_Machine:
		return s.serveMetal(ctx, o.Machine, out, in)
	case *berthv1.StreamOrder_CapturePackets:
		return s.capturePackets(ctx, o.CapturePackets, out)
	case *berthv1.StreamOrder_HostAction:
		return s.actOnHost(ctx, o.HostAction, out)
	case *berthv1.StreamOrder_Prefetch:
		return s.prefetch(ctx, o.Prefetch, out)
	case *berthv1.StreamOrder_Diagnostics:
		return s.diagnose(o.Diagnostics, out)
	case *berthv1.StreamOrder_Drain:
		return s.drain(ctx, o.Drain)
	case *berthv1.StreamOrder_Tunnel:
		return s.tunnel(ctx, o.Tunnel, out, in)
	case *berthv1.StreamOrder_SetGuestLogin:
		return s.setGuestLogin(ctx, o.SetGuestLogin)
	case *berthv1.StreamOrder_Attach:
		return s.attach(ctx, order, out, in)
	}
	if handled, err := s.serveCopy(ctx, order, out); handled {
		return err
	}
	response, err := s.serveVMOrder(ctx, order)
	if err != nil || response == nil {
		return err
	}
	return out.send(response)
}
