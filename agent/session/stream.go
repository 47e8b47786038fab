package session

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// greetTimeout is how long a server may take to welcome the agent.
	greetTimeout = 10 * time.Second
	// The session is closed after silentPeriods heartbeat intervals without a message, but not
	// before silentMin.
	silentPeriods = 3
	silentMin     = 3 * time.Second
	// maxHeartbeatGap is the maximum number of intervals between heartbeats while reports substitute
	// for them. A heartbeat's response carries the server's time and the server list.
	maxHeartbeatGap = 5
	// reportRetry is the delay before resending a report that could not be committed.
	reportRetry = 2 * time.Second
	// maxStreams limits the concurrent user streams on a node.
	maxStreams = 64
)

// live is one session. Only its loop sends, and its receiver applies assignments.
type live struct {
	c              *Client
	addr           string
	conn           grpc.ClientConnInterface
	stream         grpc.BidiStreamingClient[berthv1.AgentMessage, berthv1.ServerMessage]
	rpc            berthv1.AgentServiceClient
	cancel         context.CancelCauseFunc
	silent         *time.Timer // closes the session if the server is silent
	silenceTimeout time.Duration

	acks    chan *berthv1.ReportAck
	welcome chan time.Duration // receives the heartbeat interval whenever it changes

	chained    bool // a complete Assignments was applied; only the receiver uses it
	sequence   uint64
	inFlight   []*berthv1.AllocStatusUpdate // updates of the unacknowledged report
	nextReport time.Time                    // earliest time of the next report

	slots chan struct{} // one per open stream
	wg    sync.WaitGroup

	renewing atomic.Bool
}

// session runs a session with one server until it closes.
func (c *Client) session(ctx context.Context, addr string) error {
	conn, err := c.dial(addr)
	if err != nil {
		return err
	}
	defer conn.Close()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	l := &live{
		c: c, addr: addr, conn: conn, rpc: berthv1.NewAgentServiceClient(conn), cancel: cancel, silenceTimeout: greetTimeout,
		acks: make(chan *berthv1.ReportAck, 1), welcome: make(chan time.Duration, 1), slots: make(chan struct{}, maxStreams),
	}
	l.silent = time.AfterFunc(greetTimeout, func() {
		cancel(problem.New(problem.Timeout, addr, "the server stopped responding"))
	})
	defer l.silent.Stop()
	if l.stream, err = l.rpc.Session(ctx); err != nil {
		return cause(ctx, err)
	}
	hello := &berthv1.Hello{
		Node: c.cfg.Node(), Revision: c.held(), Protocol: minProtocol, MaxProtocol: maxProtocol,
		ClusterId: c.cfg.Memory.ClusterID(), InstanceId: c.instanceID,
	}
	if err := l.stream.Send(&berthv1.AgentMessage{Body: &berthv1.AgentMessage_Hello{Hello: hello}}); err != nil {
		_, err = l.stream.Recv() // the reason
		return cause(ctx, err)
	}
	l.wg.Go(func() { cancel(l.receive(ctx)) })
	l.loop(ctx)
	cancel(nil)
	l.wg.Wait()
	return context.Cause(ctx)
}

// cause returns the reason for the cancellation in preference to the resulting stream error.
func cause(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return problem.From(err)
}

func (c *Client) held() uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.revision
}

// receive handles messages until the session closes, and returns the reason.
func (l *live) receive(ctx context.Context) error {
	for {
		m, err := l.stream.Recv()
		if err != nil {
			return cause(ctx, err)
		}
		l.silent.Reset(l.silenceTimeout)
		l.c.recordContact()
		if err := l.take(ctx, m); err != nil {
			return err
		}
		l.silent.Reset(l.silenceTimeout) // handling the message may have taken a while
	}
}

func (l *live) take(ctx context.Context, m *berthv1.ServerMessage) error {
	switch body := m.GetBody().(type) {
	case *berthv1.ServerMessage_Welcome:
		return l.welcomed(body.Welcome)
	case *berthv1.ServerMessage_Assignments:
		return l.assigned(body.Assignments)
	case *berthv1.ServerMessage_Ack:
		select {
		case l.acks <- body.Ack:
		case <-ctx.Done():
		}
	case *berthv1.ServerMessage_Heartbeat:
		l.c.learn(body.Heartbeat.GetServers())
		l.renewIfDue(ctx, body.Heartbeat)
		if t := body.Heartbeat.GetServerTime(); t != nil {
			l.c.cfg.Clock(t.AsTime().Sub(timestamppb.Now().AsTime()))
		}
	case *berthv1.ServerMessage_Open:
		l.open(ctx, body.Open)
	case *berthv1.ServerMessage_Known:
		if d := l.c.cfg.Discovery; d != nil {
			d.Know(body.Known)
		}
	case *berthv1.ServerMessage_Redirect:
		return fmt.Errorf("%w: %s", errRedirect, body.Redirect.GetReason())
	}
	return nil // ignore unknown messages from a newer server
}

func (l *live) welcomed(w *berthv1.Welcome) error {
	if p := w.GetProtocol(); p > maxProtocol {
		return problem.New(problem.Unsupported, l.addr, "the server chose protocol version %d, this agent speaks %d to %d", p, minProtocol, maxProtocol).
			WithRemedy("upgrade the agent")
	}
	mem := l.c.cfg.Memory
	if have := mem.ClusterID(); have != "" && w.GetClusterId() != "" && have != w.GetClusterId() {
		return problem.New(problem.Conflict, l.addr, "the server belongs to cluster %s, this node to %s", w.GetClusterId(), have).
			WithRemedy("correct the agent's servers; to move the node to that cluster, stop the agent and delete its data directory")
	} else if have == "" && w.GetClusterId() != "" {
		if err := mem.SetClusterID(w.GetClusterId()); err != nil {
			l.c.log.Warn("cannot store the cluster ID", "error", err)
		}
	}
	l.c.learn(w.GetServers())
	period := w.GetHeartbeatPeriod().AsDuration()
	if period <= 0 {
		period = silentMin
	}
	l.silenceTimeout = max(silentPeriods*period, silentMin)
	select {
	case <-l.welcome: // discard an unread value
	default:
	}
	l.welcome <- period
	return nil
}

// assigned applies assignments if they follow the current ones.
func (l *live) assigned(as *berthv1.Assignments) error {
	c := l.c
	held := c.held()
	switch {
	case as.GetComplete():
		if err := c.checkFresh(as.GetResultsIn()); err != nil {
			return err
		}
	case !l.chained:
		return problem.New(problem.Conflict, "assignments", "the server sent a delta before the complete assignments")
	case as.GetAppliesTo() != held:
		return problem.New(problem.Conflict, "assignments", "there is a gap: the change applies to revision %d, the agent holds %d", as.GetAppliesTo(), held)
	}
	l.silent.Stop() // do not blame the server for a slow disk
	if err := c.cfg.Assignments.Apply(as); err != nil {
		return fmt.Errorf("applying assignments: %w", err)
	}
	first := !l.chained
	l.chained = true
	c.mu.Lock()
	c.revision = as.GetResultsIn()
	if first {
		c.connected, c.conn, c.rpc = l.addr, l.conn, l.rpc
	}
	c.mu.Unlock()
	if first {
		c.cfg.Contact(time.Time{})
		c.log.Info("session with a server established", "server", l.addr, "revision", as.GetResultsIn(), "allocs", len(as.GetAllocs()))
	}
	return nil
}

// checkFresh refuses a server whose state is older than the agent's, because it would stop
// allocations that it does not know yet. If no server has anything newer for staleTimeout, the
// cluster was restored from a snapshot, and the agent accepts its state.
func (c *Client) checkFresh(revision uint64) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if revision >= c.revision {
		c.staleSince = time.Time{}
		return nil
	}
	if c.staleSince.IsZero() {
		c.staleSince = time.Now()
	}
	if time.Since(c.staleSince) < staleTimeout {
		return problem.New(problem.Unavailable, "assignments", "the server has fallen behind: it is at revision %d, the agent was at %d", revision, c.revision)
	}
	c.log.Warn("all servers are behind the agent; assuming that the cluster was restored from a snapshot",
		"revision", revision, "held", c.revision)
	c.staleSince = time.Time{}
	return nil
}

// loop sends heartbeats, reports and node changes until the session closes.
func (l *live) loop(ctx context.Context) {
	var period time.Duration
	select {
	case <-ctx.Done():
		return
	case period = <-l.welcome:
	}
	beat, beaten := time.NewTimer(period), time.Now()
	defer beat.Stop()
	report := time.NewTimer(time.Hour)
	defer report.Stop()
	l.c.cfg.Reports.retry(time.Now()) // resend what an earlier session left unacknowledged
	topics := newTopics(l.c.cfg.Discovery)
	defer topics.timer.Stop()
	for {
		l.schedule(report)
		var m *berthv1.AgentMessage
		select {
		case <-ctx.Done():
			return
		case <-beat.C:
			beat.Reset(period)
			beaten = time.Now()
			m = &berthv1.AgentMessage{Body: &berthv1.AgentMessage_Heartbeat{Heartbeat: &berthv1.Heartbeat{Revision: l.c.held()}}}
		case period = <-l.welcome:
			beat.Reset(period)
		case <-l.c.nodeChanged:
			m = &berthv1.AgentMessage{Body: &berthv1.AgentMessage_Node{Node: l.c.cfg.Node()}}
		case ack := <-l.acks:
			l.acknowledged(ack)
		case <-l.c.cfg.Reports.wake:
		case <-report.C:
			if m = l.report(); m != nil { // a report also counts as a heartbeat
				beat.Reset(min(period, time.Until(beaten.Add(maxHeartbeatGap*period))))
			}
		case <-topics.changed:
			topics.timer.Reset(topicsBatchDelay)
		case <-topics.timer.C:
			m = topics.message()
		}
		if m == nil {
			continue
		}
		if err := l.stream.Send(m); err != nil {
			// Recv gets the error and closes the session.
			<-ctx.Done()
			return
		}
	}
}

// schedule sets the timer for the next report, unless one is awaiting its acknowledgement.
func (l *live) schedule(timer *time.Timer) {
	d, any := l.c.cfg.Reports.dueIn()
	if !any || l.inFlight != nil {
		timer.Stop()
		return
	}
	timer.Reset(max(d, time.Until(l.nextReport)))
}

func (l *live) report() *berthv1.AgentMessage {
	updates := l.c.cfg.Reports.batch()
	if len(updates) == 0 {
		return nil
	}
	l.sequence++
	spacing := shortSpacing
	if len(updates) > few {
		spacing = longSpacing
	}
	l.inFlight, l.nextReport = updates, time.Now().Add(spacing)
	return &berthv1.AgentMessage{Body: &berthv1.AgentMessage_Report{Report: &berthv1.StatusReport{Sequence: l.sequence, Updates: updates}}}
}

func (l *live) acknowledged(ack *berthv1.ReportAck) {
	if ack.GetSequence() != l.sequence || l.inFlight == nil {
		return // duplicate acknowledgement
	}
	updates := l.inFlight
	l.inFlight = nil
	if p := problem.FromProto(ack.GetProblem()); p != nil {
		l.c.log.Warn("the server could not commit a report; retrying", "reason", p)
		l.c.cfg.Reports.retry(time.Now().Add(reportRetry))
		return
	}
	l.c.cfg.Reports.confirm(updates)
	if err := l.c.cfg.Memory.Confirm(updates); err != nil {
		l.c.log.Debug("cannot delete acknowledged reports; they will be resent after a restart", "error", err)
	}
}

// open serves a stream concurrently with the session.
func (l *live) open(ctx context.Context, order *berthv1.StreamOrder) {
	busy := false
	select {
	case l.slots <- struct{}{}:
	default:
		busy = true
	}
	l.wg.Go(func() {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		if !busy {
			defer func() { <-l.slots }()
		}
		stream, err := l.rpc.Stream(ctx)
		if err == nil {
			err = stream.Send(&berthv1.StreamFrame{Body: &berthv1.StreamFrame_StreamId{StreamId: order.GetStreamId()}})
		}
		if err != nil {
			l.c.log.Warn("cannot open a stream that the server requested", "error", err)
			return
		}
		if busy {
			p := problem.New(problem.Exhausted, "", "the node serves %d streams already", maxStreams).WithRemedy("try again later")
			_ = stream.Send(&berthv1.StreamFrame{Body: &berthv1.StreamFrame_Problem{Problem: p.Proto()}})
		} else {
			l.c.cfg.Streams.Serve(ctx, order, stream)
		}
		_ = stream.CloseSend()
		_, _ = stream.Recv() // wait for the server to read everything and close the stream
	})
}
