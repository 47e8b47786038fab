package plugins

import (
	"context"
	"io"

	"google.golang.org/grpc"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/lib/streamio"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// The server side of the VM capabilities.

// AttachTask serves Attacher.Attach.
func (s *server) AttachTask(stream grpc.BidiStreamingServer[berthv1.AttachTaskFrame, berthv1.AttachTaskFrame]) error {
	p, ok := drivers.As[drivers.Attacher](s.driver, drivers.CapConsole, drivers.CapVNC)
	if !ok {
		return problem.Wire(missingCapability(drivers.CapConsole))
	}
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	start := first.GetStart()
	if start == nil {
		return problem.Wire(problem.New(problem.Invalid, "start", "the first frame must specify the task and channel"))
	}
	var channel struct {
		io.Reader
		io.Writer
	}
	channel.Reader = streamio.Receiver(func() ([]byte, error) {
		f, err := stream.Recv()
		if err != nil {
			return nil, io.EOF // treat any disconnect as EOF
		}
		return f.GetData(), nil
	})
	channel.Writer = streamio.Sender(maxFrame, func(b []byte) error {
		return stream.Send(&berthv1.AttachTaskFrame{Frame: &berthv1.AttachTaskFrame_Data{Data: b}})
	})
	return problem.Wire(p.Attach(stream.Context(), start.GetId(), drivers.Capability(start.GetChannel()), channel))
}

// ControlTask serves Controller.Control.
func (s *server) ControlTask(ctx context.Context, r *berthv1.ControlTaskRequest) (*berthv1.DriverTaskDone, error) {
	p, ok := drivers.As[drivers.Controller](s.driver, drivers.CapPause, drivers.CapReset, drivers.CapPowerdown, drivers.CapNMI, drivers.CapSuspend, drivers.CapFreeze)
	if !ok {
		return nil, problem.Wire(missingCapability(drivers.CapPause))
	}
	return done, problem.Wire(p.Control(ctx, r.GetId(), drivers.Action(r.GetAction())))
}

// ScreenshotTask serves Screenshotter.Screenshot.
func (s *server) ScreenshotTask(ctx context.Context, r *berthv1.TaskRef) (*berthv1.DriverScreenshot, error) {
	p, ok := drivers.As[drivers.Screenshotter](s.driver, drivers.CapScreenshot)
	if !ok {
		return nil, problem.Wire(missingCapability(drivers.CapScreenshot))
	}
	png, err := p.Screenshot(ctx, r.GetId())
	return &berthv1.DriverScreenshot{Png: png}, problem.Wire(err)
}

func (s *server) snapshotter() (drivers.Snapshotter, error) {
	p, ok := drivers.As[drivers.Snapshotter](s.driver, drivers.CapSnapshot)
	if !ok {
		return nil, problem.Wire(missingCapability(drivers.CapSnapshot))
	}
	return p, nil
}

// SnapshotTask serves Snapshotter.Snapshot.
func (s *server) SnapshotTask(ctx context.Context, r *berthv1.SnapshotTaskRequest) (*berthv1.DriverSnapshot, error) {
	p, err := s.snapshotter()
	if err != nil {
		return nil, err
	}
	snapshot, err := p.Snapshot(ctx, r.GetId(), &drivers.SnapshotRequest{
		Name: r.GetName(), Description: r.GetDescription(), Memory: r.GetMemory(), Consistent: r.GetConsistent(),
	})
	if err != nil {
		return nil, problem.Wire(err)
	}
	return snapshotToWire(snapshot), nil
}

// ListTaskSnapshots serves Snapshotter.Snapshots.
func (s *server) ListTaskSnapshots(ctx context.Context, r *berthv1.TaskRef) (*berthv1.DriverSnapshots, error) {
	p, err := s.snapshotter()
	if err != nil {
		return nil, err
	}
	all, err := p.Snapshots(ctx, r.GetId())
	list := &berthv1.DriverSnapshots{}
	for _, snapshot := range all {
		list.Snapshots = append(list.Snapshots, snapshotToWire(snapshot))
	}
	return list, problem.Wire(err)
}

// RevertTask serves Snapshotter.Revert.
func (s *server) RevertTask(ctx context.Context, r *berthv1.TaskSnapshotRef) (*berthv1.DriverTaskDone, error) {
	p, err := s.snapshotter()
	if err != nil {
		return nil, err
	}
	return done, problem.Wire(p.Revert(ctx, r.GetId(), r.GetName()))
}

// DeleteTaskSnapshot serves Snapshotter.DeleteSnapshot.
func (s *server) DeleteTaskSnapshot(ctx context.Context, r *berthv1.TaskSnapshotRef) (*berthv1.DriverTaskDone, error) {
	p, err := s.snapshotter()
	if err != nil {
		return nil, err
	}
	return done, problem.Wire(p.DeleteSnapshot(ctx, r.GetId(), r.GetName()))
}

// ObserveTask serves Observer.Observe.
func (s *server) ObserveTask(r *berthv1.TaskRef, stream grpc.ServerStreamingServer[berthv1.DriverCondition]) error {
	p, ok := drivers.As[drivers.Observer](s.driver, drivers.CapObserve)
	if !ok {
		return problem.Wire(missingCapability(drivers.CapObserve))
	}
	return problem.Wire(p.Observe(stream.Context(), r.GetId(), func(c drivers.Condition) {
		_ = stream.Send(conditionToWire(c)) // a broken stream cancels the context
	}))
}
