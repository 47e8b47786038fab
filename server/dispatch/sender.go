package dispatch

import (
	"context"
	"errors"

	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// mark notes what the next delta must have. true: the caller is to release it; otherwise it
// goes with older news.
func (s *session) mark(n news) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.news == nil {
		s.news = newsLists.Get().(*[]news)
	}
	*s.news = append(*s.news, n)
	return len(*s.news) == 1
}

// release has the news sent that has gathered.
func (s *session) release() {
	s.mu.Lock()
	s.released = s.news != nil
	s.mu.Unlock()
	s.poke()
}

// overtake is release, and before the sessions that wait for their turn.
func (s *session) overtake() {
	s.mu.Lock()
	if s.released = s.news != nil; s.released && len(s.hurry) < cap(s.hurry) {
		s.hurry <- struct{}{} // never waits: it is filled under mu alone
	}
	s.mu.Unlock()
	s.poke()
}

// markAll has everything sent anew.
func (s *session) markAll() {
	s.mu.Lock()
	s.complete = true
	s.mu.Unlock()
	s.poke()
}

// post queues a message. A session whose agent does not read is ended.
func (s *session) post(m *berthv1.ServerMessage) {
	s.mu.Lock()
	full := len(s.outbox) >= maxOutbox
	if !full {
		s.outbox = append(s.outbox, m)
	}
	s.mu.Unlock()
	if full {
		s.end("the agent does not read its messages")
		return
	}
	s.poke()
}

func (s *session) poke() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// send writes messages until the session ends.
func (s *session) send(ctx context.Context, stream grpc.BidiStreamingServer[berthv1.AgentMessage, berthv1.ServerMessage]) error {
	for {
		if err := s.sendDue(ctx, stream); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			cause := context.Cause(ctx)
			if errors.Is(cause, errLeaderless) {
				m := &berthv1.ServerMessage_Redirect{Redirect: &berthv1.Redirect{Reason: errLeaderless.Error()}}
				_ = stream.Send(&berthv1.ServerMessage{Body: m}) // the cause ends the stream anyway
			}
			return cause
		case <-s.wake:
		}
	}
}

// sendDue sends what waits. Assignments are made in turn, and what comes in meanwhile
// goes with them.
func (s *session) sendDue(ctx context.Context, stream grpc.ServerStream) error {
	out, assignments := s.due(ctx)
	for _, m := range out {
		if err := stream.SendMsg(m); err != nil {
			return err
		}
	}
	if assignments != nil {
		if err := stream.SendMsg(assignments); err != nil {
			return err
		}
	}
	if !s.told && s.completeRevision > 0 {
		s.told = true
		s.server.told.Add(1)
	}
	return nil
}

// due is what waits to be sent, and then encoded assignments; nil: there are none.
func (s *session) due(ctx context.Context) ([]*berthv1.ServerMessage, mem.Buffer) {
	if s.hasNews() {
		select {
		case s.server.turns <- struct{}{}:
			defer func() { <-s.server.turns }()
		case <-s.hurry:
		case <-ctx.Done():
			return nil, nil
		}
	}
	s.mu.Lock()
	out, complete := s.outbox, s.complete
	var list *[]news
	if complete || s.released {
		list, s.news = s.news, nil
	}
	s.outbox, s.complete, s.released = nil, false, false
	select {
	case <-s.hurry: // it was for this news, not for the next
	default:
	}
	s.mu.Unlock()
	if !complete && list == nil {
		return out, nil
	}
	var what []news
	if list != nil {
		what = *list
		defer forget(list)
	}
	buf := wires.Get(0)
	if *buf = s.assignments(*buf, complete, what); len(*buf) == 0 {
		wires.Put(buf)
		return out, nil
	}
	return out, wrap(buf)
}

// hasNews says that assignments are to be sent.
func (s *session) hasNews() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.complete || s.released
}
