package session

import (
	"context"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// maxQueued is the number of messages that can wait while the receiver writes to the disk.
	maxQueued = 256
	// heartbeatBacklog is the number of waiting messages above which heartbeats are dropped.
	heartbeatBacklog = 8
)

// receive handles messages in order until the session closes, and returns the reason.
func (s *session) receive(ctx context.Context) error {
	queue := make(chan *berthv1.ServerMessage, maxQueued)
	var readErr error
	s.wg.Go(func() {
		defer close(queue)
		readErr = s.read(ctx, queue)
	})
	for m := range queue {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		s.silenceTimer.Reset(s.silenceTimeout)
		s.c.recordContact()
		if err := s.handle(ctx, m); err != nil {
			return err
		}
		s.silenceTimer.Reset(s.silenceTimeout) // handling the message may have taken a while
	}
	return readErr
}

// read queues messages until the stream closes. Repair commands bypass the queue, because the
// receiver blocks forever if the fault to be repaired is a hung filesystem.
func (s *session) read(ctx context.Context, queue chan<- *berthv1.ServerMessage) error {
	for {
		m, err := s.stream.Recv()
		switch {
		case err != nil:
			return cause(ctx, err)
		case m.GetOpen().GetHostAction() != nil && s.welcomed.Load():
			s.openStream(ctx, m.GetOpen())
		case m.GetHeartbeat() != nil && len(queue) > heartbeatBacklog:
		default:
			select {
			case queue <- m:
			case <-ctx.Done():
				return context.Cause(ctx)
			}
		}
	}
}
