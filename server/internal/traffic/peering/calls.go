package peering

import (
	"context"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/lib/panics"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// maxCalls limits the calls of a peer that are served concurrently.
	maxCalls = 64
	// serveTimeout is shorter than callTimeout, so that a call has no effect after its caller has given up.
	serveTimeout, callTimeout = 50 * time.Second, time.Minute
)

// Handler answers the call of the peer in a region.
type Handler func(ctx context.Context, region string, call *berthv1.ReplicationCall) (*berthv1.ReplicationAnswer, error)

// calls is a link's state of the calls in both directions.
type calls struct {
	outbox  chan *berthv1.LinkMessage
	serving chan struct{} // capacity maxCalls
	waiting sync.Map      // ID to the channel of the answer
	served  sync.WaitGroup
}

// Handle sets the handler of the peers' calls. Call it before Run.
func (m *Manager) Handle(h Handler) { m.handler = h }

// Call sends a request to the leader of a peer. After an error of the kinds Unavailable and Timeout, the
// request may have been served.
func (m *Manager) Call(ctx context.Context, region string, call *berthv1.ReplicationCall) (*berthv1.ReplicationAnswer, error) {
	var l *link
	m.mu.Lock()
	if m.term != nil && m.term.peers[region] != nil {
		l = m.term.peers[region].link
	}
	m.mu.Unlock()
	errDown := problem.New(problem.Unavailable, "", "region %s is not connected", region).WithRemedy("see berth peer list")
	if l == nil {
		return nil, errDown
	}
	id, answers := m.lastCall.Add(1), make(chan *berthv1.LinkAnswer, 1)
	message := &berthv1.LinkMessage{Body: &berthv1.LinkMessage_Call{Call: &berthv1.LinkCall{Id: id, Replication: call}}}
	if proto.Size(message) > maxMessage {
		return nil, problem.New(problem.Exhausted, "", "the request to region %s exceeds %d KiB", region, maxMessage>>10).WithRemedy("delete snapshots")
	}
	l.calls.waiting.Store(id, answers)
	defer l.calls.waiting.Delete(id)
	for outbox, timeout := l.calls.outbox, time.After(callTimeout); ; outbox = nil {
		select {
		case outbox <- message:
		case answer := <-answers:
			if p := answer.GetProblem(); p != nil {
				return nil, problem.New(problem.Conflict, "", "region %s refuses: %s", region, printable(p.GetReason())).WithRemedy("%s", printable(p.GetRemedy()))
			}
			return answer.GetReplication(), nil
		case <-l.ctx.Done():
			return nil, errDown
		case <-timeout:
			return nil, problem.New(problem.Timeout, "", "region %s does not answer", region).WithRemedy("check that its release supports replication")
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

func (l *link) receiveAnswer(answer *berthv1.LinkAnswer) {
	if answers, ok := l.calls.waiting.LoadAndDelete(answer.GetId()); ok {
		answers.(chan *berthv1.LinkAnswer) <- answer
	}
}

// receiveCall serves a call without blocking the link. A call beyond the limit times out.
func (l *link) receiveCall(call *berthv1.LinkCall) {
	select {
	case l.calls.serving <- struct{}{}:
	default:
		return
	}
	l.calls.served.Go(func() {
		defer func() { <-l.calls.serving }()
		ctx, cancel := context.WithTimeout(l.ctx, serveTimeout)
		defer cancel()
		answer, err := &berthv1.LinkAnswer{Id: call.GetId()}, l.peer.writes.Wait(ctx)
		if err == nil && l.handler == nil {
			err = problem.New(problem.Unsupported, "", "the server does not support replication")
		}
		if err == nil {
			if panicked := panics.Catch(l.cfg.Log, panics.Controller, func() {
				answer.Replication, err = l.handler(ctx, l.peer.region, call.GetReplication())
			}, "peer", l.peer.region); panicked != nil {
				err = panicked
			}
		}
		if err != nil {
			answer.Problem = problem.From(err).Proto()
		}
		select {
		case l.calls.outbox <- &berthv1.LinkMessage{Body: &berthv1.LinkMessage_Answer{Answer: answer}}:
		case <-l.ctx.Done():
		}
	})
}
