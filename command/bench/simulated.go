package bench

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/lib/flowcontrol"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/inspect"
)

// link is a connection to a server.
type link struct {
	*grpc.ClientConn
	server int
}

// simAgent is the simulated agent of one node.
type simAgent struct {
	agents   *agents
	creds    credentials.TransportCredentials
	node     *berthv1.Node
	server   int // index of the server that was dialed last
	allocsMu sync.Mutex
	allocs   map[inspect.AllocID]struct{}
	sequence uint64
	// Like a real agent, a simAgent has at most one report in flight (reported), and resends that
	// report until it is durable. Later updates accumulate, already encoded, in updates.
	reported mem.SliceBuffer
	updates  []byte

	period      atomic.Int64 // heartbeat period in ns; 0 before the session starts
	usagePeriod atomic.Int64 // the same for usage reports
	lastReport  atomic.Int64 // when the last report was sent, in Unix ns
	sendMu      sync.Mutex   // guards stream.SendMsg
	stream      grpc.ClientStream
}

// session runs one node's session. Like a real agent, it dials the next link whenever its stream
// ends.
func (a *agents) session(ctx context.Context, links []link, next int, node *berthv1.Node, opened func()) error {
	once := sync.OnceFunc(opened)
	defer once()
	creds, err := nodeCredentials(a.keys, node)
	if err != nil {
		return err
	}
	s := &simAgent{agents: a, creds: creds, node: node, allocs: map[inspect.AllocID]struct{}{}}
	backoff := delay.Jittered(minBackoff, maxBackoff)
	for ; ; next++ {
		began, target := time.Now(), links[next%len(links)]
		s.server = target.server
		_ = s.dial(ctx, target, once) // reconnect after any error
		if time.Since(began) > maxBackoff {
			backoff.Reset()
		}
		if delay.Sleep(ctx, backoff.NextBackOff()) != nil {
			return nil
		}
	}
}

// Reconnects use jittered exponential backoff.
const (
	minBackoff = 200 * time.Millisecond
	maxBackoff = 5 * time.Second
)

func (s *simAgent) dial(ctx context.Context, target link, opened func()) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s.period.Store(0)
	s.usagePeriod.Store(0)
	s.reported, s.updates = nil, nil // a new session starts with a full exchange
	var err error
	if s.agents.ownConns || s.agents.keys != nil {
		target.ClientConn, err = connect(target.Target(), append(flowcontrol.Agent(), grpc.WithTransportCredentials(s.creds))...)
		if err != nil {
			return err
		}
		defer func() { _ = target.Close() }()
	}
	if s.stream, err = target.NewStream(ctx, &berthv1.AgentService_ServiceDesc.Streams[0], berthv1.AgentService_Session_FullMethodName); err != nil {
		return err
	}
	hello, err := proto.Marshal(&berthv1.AgentMessage{Body: &berthv1.AgentMessage_Hello{Hello: &berthv1.Hello{Node: s.node, Protocol: 2}}})
	if err == nil {
		err = s.send(hello)
	}
	var received mem.Buffer
	for err == nil {
		if err = s.stream.RecvMsg(&received); err != nil {
			return err
		}
		m := received.ReadOnlyData()
		field, _, n := protowire.ConsumeTag(m)
		if n < 0 {
			return fmt.Errorf("malformed message")
		}
		body, _ := protowire.ConsumeBytes(m[n:])
		switch field {
		case 1: // welcome
			welcome := &berthv1.Welcome{}
			if err = proto.Unmarshal(body, welcome); err == nil {
				if started := s.period.Swap(int64(welcome.GetHeartbeatPeriod().AsDuration())) != 0; !started {
					s.sendHeartbeats(ctx, time.Time{})
				}
				if period := welcome.GetUsagePeriod().AsDuration(); s.agents.usage && period > 0 && s.usagePeriod.Swap(int64(period)) == 0 {
					s.sendUsage(ctx, rand.N(period))
				}
			}
		case 2: // assignments
			opened()
			err = s.accept(body)
		case 3: // report acknowledgement
			err = s.handleAck(body)
		}
		received.Free()
	}
	return err
}

func (s *simAgent) send(m mem.SliceBuffer) error {
	s.sendMu.Lock()
	defer s.sendMu.Unlock()
	return s.stream.SendMsg(m)
}

// sendHeartbeats sends a heartbeat each period until ctx is cancelled. As with real agents, a
// report counts as a heartbeat. Timers avoid one goroutine per node. lastSent is the time of the
// previous heartbeat.
func (s *simAgent) sendHeartbeats(ctx context.Context, lastSent time.Time) {
	if ctx.Err() != nil {
		return
	}
	period := max(time.Duration(s.period.Load()), 100*time.Millisecond)
	next := min(period-time.Since(time.Unix(0, s.lastReport.Load())), 5*period-time.Since(lastSent))
	if next <= 0 {
		if s.send(heartbeat) != nil { // RecvMsg returns the cause
			return
		}
		next, lastSent = period, time.Now()
	}
	time.AfterFunc(next, func() { s.sendHeartbeats(ctx, lastSent) })
}

// heartbeat is an encoded AgentMessage with an empty Heartbeat.
var heartbeat = mem.SliceBuffer(protowire.AppendBytes(protowire.AppendTag(nil, 2, protowire.BytesType), nil))

// handleAck sends the next report if the previous one is durable, and otherwise resends it.
func (s *simAgent) handleAck(body []byte) error {
	ack := &berthv1.ReportAck{}
	if err := proto.Unmarshal(body, ack); err != nil {
		return err
	}
	switch {
	case ack.GetSequence() != s.sequence: // from an earlier session
		return nil
	case ack.GetProblem() != nil:
		time.Sleep(100 * time.Millisecond) // like an agent that waits for a new leader
		return s.send(s.reported)
	}
	s.reported = nil
	return s.report()
}

// report sends the pending updates, unless a report is in flight.
func (s *simAgent) report() error {
	if s.reported != nil || len(s.updates) == 0 {
		return nil
	}
	s.sequence++
	size := 1 + protowire.SizeVarint(s.sequence) + len(s.updates)
	b := protowire.AppendTag(make([]byte, 0, 1+protowire.SizeBytes(size)), 3, protowire.BytesType)
	b = protowire.AppendTag(protowire.AppendVarint(b, uint64(size)), 1, protowire.VarintType)
	s.reported = append(protowire.AppendVarint(b, s.sequence), s.updates...)
	s.updates = s.updates[:0]
	s.lastReport.Store(time.Now().UnixNano())
	return s.send(s.reported)
}

// accept processes assignments, reporting new allocations as running and stopped ones as
// terminated.
func (s *simAgent) accept(assignments []byte) error {
	s.allocsMu.Lock()
	defer s.allocsMu.Unlock()
	now := time.Now()
	s.updates = slices.Grow(s.updates, len(assignments)/5) // an estimate
	var job []byte
	count := 0
	flush := func() {
		if count > 0 {
			s.agents.onArrival(string(job), s.server, count, now)
		}
		count = 0
	}
	for field, value := range fields(assignments) {
		switch field {
		case 5: // alloc
			a := decodeAlloc(value)
			if _, ok := s.allocs[a.id]; !ok {
				s.allocs[a.id] = struct{}{}
				if !bytes.Equal(a.job, job) {
					flush()
					job = a.job
				}
				count++
			}
			if status := a.nextStatus(); status != a.status {
				s.updates = appendUpdate(s.updates, a.idText, status, now)
			}
		case 6: // removed
			if id, ok := inspect.ParseAllocID(value); ok {
				delete(s.allocs, id)
			}
		}
	}
	flush()
	return s.report()
}

// appendUpdate appends one update field of a StatusReport.
func appendUpdate(b, id []byte, status berthv1.Alloc_Status, at time.Time) []byte {
	var timestamp, update [80]byte
	t := protowire.AppendVarint(protowire.AppendTag(timestamp[:0], 1, protowire.VarintType), uint64(at.Unix()))
	t = protowire.AppendVarint(protowire.AppendTag(t, 2, protowire.VarintType), uint64(at.Nanosecond()))
	u := protowire.AppendBytes(protowire.AppendTag(update[:0], 1, protowire.BytesType), id)
	u = protowire.AppendVarint(protowire.AppendTag(u, 2, protowire.VarintType), uint64(status))
	u = protowire.AppendBytes(protowire.AppendTag(u, 4, protowire.BytesType), t)
	return protowire.AppendBytes(protowire.AppendTag(b, 2, protowire.BytesType), u)
}

// simAlloc holds the fields of an allocation that a simulated agent decodes.
type simAlloc struct {
	id          inspect.AllocID
	idText, job []byte // slices of the message
	status      berthv1.Alloc_Status
	desired     berthv1.Alloc_Desired
}

// nextStatus returns the status to report.
func (a *simAlloc) nextStatus() berthv1.Alloc_Status {
	switch {
	case a.status == berthv1.Alloc_complete || a.status == berthv1.Alloc_failed:
		return a.status
	case a.desired != berthv1.Alloc_run:
		return berthv1.Alloc_complete
	}
	return berthv1.Alloc_running
}

func decodeAlloc(alloc []byte) (a simAlloc) {
	for len(alloc) > 0 {
		field, kind, n := protowire.ConsumeTag(alloc)
		size := protowire.ConsumeFieldValue(field, kind, alloc[max(n, 0):])
		if n < 0 || size < 0 || field > 14 { // fields are in ascending order
			return a
		}
		value := alloc[n : n+size]
		switch field {
		case 1:
			a.idText, _ = protowire.ConsumeBytes(value)
			a.id, _ = inspect.ParseAllocID(a.idText)
		case 3:
			a.job, _ = protowire.ConsumeBytes(value)
		case 11:
			v, _ := protowire.ConsumeVarint(value)
			a.desired = berthv1.Alloc_Desired(v)
		case 14:
			v, _ := protowire.ConsumeVarint(value)
			a.status = berthv1.Alloc_Status(v)
		}
		alloc = alloc[n+size:]
	}
	return a
}

// fields iterates over the length-delimited fields of a message.
func fields(m []byte) func(func(protowire.Number, []byte) bool) {
	return func(yield func(protowire.Number, []byte) bool) {
		for len(m) > 0 {
			field, kind, n := protowire.ConsumeTag(m)
			size := protowire.ConsumeFieldValue(field, kind, m[max(n, 0):])
			if n < 0 || size < 0 {
				return
			}
			if kind == protowire.BytesType {
				value, _ := protowire.ConsumeBytes(m[n : n+size])
				if !yield(field, value) {
					return
				}
			}
			m = m[n+size:]
		}
	}
}
