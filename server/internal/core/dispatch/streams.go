package dispatch

import (
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"github.com/google/uuid"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// openTimeout bounds how long an agent may take to open a stream.
const openTimeout = 10 * time.Second

// Stream exchanges frames with an agent. Recv returns io.EOF after the last frame. The caller must
// call Close, which discards unread frames.
type Stream interface {
	Send(*berthv1.StreamFrame) error
	Recv() (*berthv1.StreamFrame, error)
	Close() error
}

// streams holds the requests whose streams agents have not opened yet.
type streams struct {
	mu      sync.Mutex
	waiting map[string]chan<- *agentStream
}

func newStreams() *streams { return &streams{waiting: map[string]chan<- *agentStream{}} }

// agentStream is a stream that an agent has opened.
type agentStream struct {
	grpc.BidiStreamingServer[berthv1.StreamFrame, berthv1.StreamFrame]
	closed chan struct{}
	once   sync.Once
	// onClose, if set, is called once by Close.
	onClose func()
}

// Recv returns the next frame. gRPC reports an agent that has disconnected as a cancellation.
func (s *agentStream) Recv() (*berthv1.StreamFrame, error) {
	frame, err := s.BidiStreamingServer.Recv()
	select {
	case <-s.closed:
	default:
		if err != nil && problem.From(err).Kind == problem.Canceled {
			return nil, problem.New(problem.Unavailable, "", "the connection to the node's agent was lost").WithRemedy("try again when the node is ready")
		}
	}
	return frame, err
}

// Close closes the stream to the agent.
func (s *agentStream) Close() error {
	s.once.Do(func() {
		if close(s.closed); s.onClose != nil {
			s.onClose()
		}
	})
	return nil
}

// Open has a node's agent open a stream for a request, through the server that holds its session.
// It returns Unavailable if there is no session.
func (d *Dispatcher) Open(ctx context.Context, nodeID string, order *berthv1.StreamOrder) (Stream, error) {
	if s := d.session(nodeID); s != nil {
		return d.openLocal(ctx, s, order)
	}
	return d.openRemote(ctx, nodeID, order)
}

func (d *Dispatcher) openLocal(ctx context.Context, s *session, order *berthv1.StreamOrder) (_ Stream, err error) {
	endPrefetch := d.prefetches.add(s.nodeID, order.GetPrefetch())
	defer func() {
		if err != nil {
			endPrefetch()
		}
	}()
	id, opened := uuid.NewString(), make(chan *agentStream, 1)
	d.streams.mu.Lock()
	d.streams.waiting[id] = opened
	d.streams.mu.Unlock()
	defer func() {
		d.streams.mu.Lock()
		delete(d.streams.waiting, id)
		d.streams.mu.Unlock()
		select { // the stream may have arrived just after the timeout
		case late := <-opened:
			_ = late.Close()
		default:
		}
	}()
	open := &berthv1.StreamOrder{}
	proto.Merge(open, order) // the caller may send the order to other nodes too
	open.StreamId = id
	s.enqueue(&berthv1.ServerMessage{Body: &berthv1.ServerMessage_Open{Open: open}})
	timeout := time.NewTimer(openTimeout)
	defer timeout.Stop()
	select {
	case stream := <-opened:
		stream.onClose = endPrefetch
		return stream, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-s.done:
		return nil, errNoSession(s.nodeID)
	case <-timeout.C:
		return nil, problem.New(problem.Timeout, "node "+s.nodeID, "the node's agent did not respond within %s", openTimeout).
			WithRemedy("check the agent's log")
	}
}

// Stream implements berthv1.AgentServiceServer. An agent calls it in response to a StreamOrder.
func (d *Dispatcher) Stream(stream grpc.BidiStreamingServer[berthv1.StreamFrame, berthv1.StreamFrame]) error {
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	d.streams.mu.Lock()
	opened, ok := d.streams.waiting[first.GetStreamId()]
	delete(d.streams.waiting, first.GetStreamId())
	s := &agentStream{BidiStreamingServer: stream, closed: make(chan struct{})}
	if ok {
		opened <- s // capacity 1, and sent at most once
	}
	d.streams.mu.Unlock()
	if !ok {
		return problem.Wire(problem.New(problem.NotFound, "stream_id", "the stream request has expired"))
	}
	select {
	case <-s.closed:
		return nil
	case <-stream.Context().Done():
		return stream.Context().Err()
	}
}

// openRemote relays the request to the server that holds the node's session.
func (d *Dispatcher) openRemote(ctx context.Context, nodeID string, order *berthv1.StreamOrder) (Stream, error) {
	q := &berthv1.LocateNodeRequest{NodeId: nodeID}
	located, err := onLeader(ctx, d, q, d.LocateNode, berthv1.InternalServiceClient.LocateNode)
	if err != nil { // see openVia
		located, err = onLeader(ctx, d, q, d.LocateNode, berthv1.InternalServiceClient.LocateNode)
	}
	if err != nil {
		return nil, err
	}
	if id := located.GetServerId(); id == "" || id == d.cfg.ServerID {
		return nil, errNoSession(nodeID)
	}
	return d.openVia(ctx, located.GetServerId(), nodeID, order)
}

// openVia relays the request to the given server.
func (d *Dispatcher) openVia(ctx context.Context, serverID, nodeID string, order *berthv1.StreamOrder) (Stream, error) {
	conn, err := d.cfg.Cluster.ServerConn(serverID)
	if err != nil {
		return nil, err
	}
	// If the peer closed the connection during a partition, the next call fails, and gRPC reconnects.
	// That call must not be the order, which cannot be repeated.
	peer := berthv1.NewInternalServiceClient(conn)
	_, _ = peer.LocateNode(ctx, &berthv1.LocateNodeRequest{NodeId: nodeID})
	ctx, cancel := context.WithCancel(ctx)
	stream, err := peer.Relay(ctx)
	if err == nil {
		err = stream.Send(&berthv1.StreamFrame{Body: &berthv1.StreamFrame_Relay{Relay: &berthv1.RelayOrder{NodeId: nodeID, Order: order}}})
	}
	if err != nil {
		cancel()
		return nil, problem.From(err)
	}
	return &relayStream{stream, cancel}, nil
}

func errNoSession(nodeID string) error {
	return problem.New(problem.Unavailable, "node "+nodeID, "the node's agent has no session with any server").
		WithRemedy("check that the agent is running and can reach the servers")
}

type relayStream struct {
	grpc.BidiStreamingClient[berthv1.StreamFrame, berthv1.StreamFrame]
	cancel context.CancelFunc
}

// Close closes the relay.
func (s *relayStream) Close() error {
	s.cancel()
	return nil
}

// Relay implements berthv1.InternalServiceServer. It connects another server's client to an agent
// of this server.
func (d *Dispatcher) Relay(from grpc.BidiStreamingServer[berthv1.StreamFrame, berthv1.StreamFrame]) error {
	first, err := from.Recv()
	if err != nil {
		return err
	}
	order := first.GetRelay()
	s := d.session(order.GetNodeId())
	if s == nil && d.awaitAdmission(from.Context(), order.GetNodeId()) == nil {
		s = d.session(order.GetNodeId())
	}
	if s == nil {
		return problem.Wire(errNoSession(order.GetNodeId()))
	}
	to, err := d.openLocal(from.Context(), s, order.GetOrder())
	if err != nil {
		return problem.Wire(err)
	}
	// An agent that waits for input sends nothing, so no failed Send would reveal that the caller is gone.
	defer context.AfterFunc(from.Context(), func() { _ = to.Close() })()
	return relayFrames(from, to)
}

// relayFrames relays frames between a caller and an agent until either side closes. It then closes the
// agent's stream.
func relayFrames(from grpc.BidiStreamingServer[berthv1.StreamFrame, berthv1.StreamFrame], to Stream) error {
	defer func() { _ = to.Close() }()
	go func() { // returns when from closes, which is when this handler returns
		for {
			frame, err := from.Recv()
			if err != nil || to.Send(frame) != nil {
				return
			}
		}
	}()
	for {
		frame, err := to.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if err := from.Send(frame); err != nil {
			return err
		}
	}
}
