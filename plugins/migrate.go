package plugins

import (
	"context"
	"errors"
	"io"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// The client and server sides of drivers.Migrator.

var _ drivers.Migrator = (*Plugin)(nil)

// Describe implements drivers.Migrator.
func (p *Plugin) Describe(ctx context.Context, id string) (description []byte, err error) {
	err = p.call(ctx, func(ctx context.Context, l *link) error {
		d, err := l.service.DescribeTask(ctx, &berthv1.TaskRef{Id: id})
		description = d.GetDescription()
		return err
	})
	return description, err
}

// Receive implements drivers.Migrator.
func (p *Plugin) Receive(ctx context.Context, t *drivers.Task, req *drivers.ReceiveRequest) (offer []byte, err error) {
	err = p.callUnbounded(ctx, func(ctx context.Context, l *link) error {
		o, err := l.service.ReceiveTask(ctx, &berthv1.ReceiveTaskRequest{Task: taskToWire(t), Description: req.Description, Address: req.Address})
		offer = o.GetOffer()
		return err
	})
	return offer, err
}

// Send implements drivers.Migrator.
func (p *Plugin) Send(ctx context.Context, id string, offer []byte, notify func(drivers.MoveProgress)) error {
	return p.callUnbounded(ctx, func(ctx context.Context, l *link) error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		stream, err := l.service.SendTask(ctx, &berthv1.SendTaskRequest{Id: id, Offer: offer})
		for err == nil {
			var m *berthv1.Migration
			if m, err = stream.Recv(); err == nil {
				status := drivers.MoveProgress{Phase: m.GetPhase(), TotalBytes: m.GetTotalBytes(), SentBytes: m.GetSentBytes()}
				if m.GetDowntime() != nil {
					status.StillSince = time.Now().Add(-m.GetDowntime().AsDuration())
				}
				notify(status)
			}
		}
		if errors.Is(err, io.EOF) {
			return nil
		}
		return err
	})
}

func (s *server) migrator() (drivers.Migrator, error) {
	p, ok := drivers.As[drivers.Migrator](s.driver, drivers.CapMigrate)
	if !ok {
		return nil, problem.Wire(missingCapability(drivers.CapMigrate))
	}
	return p, nil
}

// DescribeTask serves Migrator.Describe.
func (s *server) DescribeTask(ctx context.Context, r *berthv1.TaskRef) (*berthv1.TaskDescription, error) {
	p, err := s.migrator()
	if err != nil {
		return nil, err
	}
	d, err := p.Describe(ctx, r.GetId())
	return &berthv1.TaskDescription{Description: d}, problem.Wire(err)
}

// ReceiveTask serves Migrator.Receive.
func (s *server) ReceiveTask(ctx context.Context, r *berthv1.ReceiveTaskRequest) (*berthv1.TaskOffer, error) {
	p, err := s.migrator()
	if err != nil {
		return nil, err
	}
	o, err := p.Receive(ctx, taskFromWire(r.GetTask()), &drivers.ReceiveRequest{Description: r.GetDescription(), Address: r.GetAddress()})
	return &berthv1.TaskOffer{Offer: o}, problem.Wire(err)
}

// SendTask serves Migrator.Send.
func (s *server) SendTask(r *berthv1.SendTaskRequest, stream grpc.ServerStreamingServer[berthv1.Migration]) error {
	p, err := s.migrator()
	if err != nil {
		return err
	}
	return problem.Wire(p.Send(stream.Context(), r.GetId(), r.GetOffer(), func(status drivers.MoveProgress) {
		m := &berthv1.Migration{Phase: status.Phase, TotalBytes: status.TotalBytes, SentBytes: status.SentBytes}
		if !status.StillSince.IsZero() {
			m.Downtime = durationpb.New(time.Since(status.StillSince))
		}
		_ = stream.Send(m) // a broken stream cancels the context
	}))
}
