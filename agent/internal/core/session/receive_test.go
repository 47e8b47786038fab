package session

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// hungHost is a server connection, and an agent whose disk never finishes a write.
type hungHost struct {
	berthv1.AgentServiceClient
	grpc.ClientStream
	Memory
	done     <-chan struct{}
	messages chan *berthv1.ServerMessage
	opened   chan struct{}
}

func (h *hungHost) Apply(*berthv1.Assignments) error           { <-h.done; return context.Canceled }
func (h *hungHost) Confirm([]*berthv1.AllocStatusUpdate) error { return h.Apply(nil) }
func (h *hungHost) Send(*berthv1.AgentMessage) error           { return nil }

func (h *hungHost) Recv() (*berthv1.ServerMessage, error) {
	select {
	case m := <-h.messages:
		return m, nil
	case <-h.done:
		return nil, context.Canceled
	}
}

func (h *hungHost) Stream(context.Context, ...grpc.CallOption) (grpc.BidiStreamingClient[berthv1.StreamFrame, berthv1.StreamFrame], error) {
	h.opened <- struct{}{}
	return nil, context.Canceled
}

func TestRebootReachesAgentWithHungDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		h := &hungHost{done: ctx.Done(), messages: make(chan *berthv1.ServerMessage), opened: make(chan struct{}, 2)}
		s := &session{
			c: New(Config{Assignments: h, Log: slog.New(slog.DiscardHandler)}), stream: h, rpc: h,
			silenceTimer: time.NewTimer(time.Hour),
		}
		s.welcomed.Store(true)
		s.wg.Go(func() { _ = s.receive(ctx) })
		defer s.wg.Wait()
		defer cancel()
		h.messages <- &berthv1.ServerMessage{Body: &berthv1.ServerMessage_Assignments{Assignments: &berthv1.Assignments{Complete: true}}}
		for range 2 * maxQueued {
			h.messages <- &berthv1.ServerMessage{Body: &berthv1.ServerMessage_Heartbeat{Heartbeat: &berthv1.HeartbeatAck{}}}
		}
		for want, order := range []*berthv1.StreamOrder{{}, {Order: &berthv1.StreamOrder_HostAction{HostAction: &berthv1.HostAction{}}}} {
			h.messages <- &berthv1.ServerMessage{Body: &berthv1.ServerMessage_Open{Open: order}}
			if synctest.Wait(); len(h.opened) != want {
				t.Errorf("%d streams were opened after the order %v, want %d", len(h.opened), order, want)
			}
		}
	})
}

// The loop that handles acknowledgements also sends the heartbeats. If it blocks, the test deadlocks.
func TestAcknowledgementDoesNotWaitForDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		reports := NewReports()
		reports.Report(&berthv1.AllocStatusUpdate{AllocId: "a"}, true)
		s := &session{c: New(Config{Memory: &hungHost{done: ctx.Done()}, Reports: reports, Log: slog.New(slog.DiscardHandler)})}
		defer s.wg.Wait()
		defer cancel()
		s.handleAck(&berthv1.ReportAck{Sequence: s.report().GetReport().GetSequence()})
		if m := s.report(); m != nil {
			t.Errorf("an acknowledged report is sent again: %v", m)
		}
	})
}
