package access

import (
	"context"
	"io"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/lib/streamio"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// This file serves VM operations, which need the optional capabilities of package drivers.

// capableDriver returns a running task and its driver as the optional interface P, if the driver
// declares the capability that the request needs.
func capableDriver[P any](s *Server, allocID, task string, order *berthv1.StreamOrder) (P, *drivers.Task, error) {
	var none P
	d, t, err := s.allocs.Running(allocID, task)
	if err != nil {
		return none, nil, err
	}
	needed := berthv1.CapabilitiesFor(order)
	anyOf := make([]drivers.Capability, len(needed))
	for i, c := range needed {
		anyOf[i] = drivers.Capability(c)
	}
	p, ok := drivers.As[P](d, anyOf...)
	if !ok {
		return none, nil, problem.New(problem.Unsupported, t.Name, "the driver %q does not support %s", d.Info().Name, strings.Join(needed, " or "))
	}
	return p, t, nil
}

// serveVMOrder handles the requests that have at most one response, which may be nil.
func (s *Server) serveVMOrder(ctx context.Context, order *berthv1.StreamOrder) (*berthv1.StreamFrame, error) {
	switch o := order.GetOrder().(type) {
	case *berthv1.StreamOrder_Control:
		c, task, err := capableDriver[drivers.Controller](s, o.Control.GetAllocId(), o.Control.GetTask(), order)
		if err != nil {
			return nil, err
		}
		s.log.Info("VM control action", "alloc", task.AllocID, "task", task.Name, "action", o.Control.GetAction())
		return nil, c.Control(ctx, task.ID, drivers.Action(o.Control.GetAction()))
	case *berthv1.StreamOrder_Screenshot:
		c, task, err := capableDriver[drivers.Screenshotter](s, o.Screenshot.GetAllocId(), o.Screenshot.GetTask(), order)
		if err != nil {
			return nil, err
		}
		return screenshot(ctx, c, task)
	}
	return s.snapshots(ctx, order)
}

// maxScreenshot is the largest screenshot that fits in an API message, in bytes.
const maxScreenshot = 3 << 20

func screenshot(ctx context.Context, s drivers.Screenshotter, task *drivers.Task) (*berthv1.StreamFrame, error) {
	png, err := s.Screenshot(ctx, task.ID)
	if err != nil {
		return nil, err
	}
	if len(png) > maxScreenshot {
		return nil, problem.New(problem.Unsupported, task.Name, "the screenshot is larger than %d MiB", maxScreenshot>>20).WithRemedy("use berth alloc console -vnc")
	}
	return &berthv1.StreamFrame{Body: &berthv1.StreamFrame_Screenshot{Screenshot: &berthv1.ScreenshotAllocResponse{Png: png}}}, nil
}

func (s *Server) snapshots(ctx context.Context, order *berthv1.StreamOrder) (*berthv1.StreamFrame, error) {
	req, ok := snapshotOrder(order)
	if !ok {
		return nil, problem.New(problem.Unsupported, "order", "this agent does not support the request").WithRemedy("upgrade the agent")
	}
	p, task, err := capableDriver[drivers.Snapshotter](s, req.GetAllocId(), req.GetTask(), order)
	if err != nil {
		return nil, err
	}
	switch o := order.GetOrder().(type) {
	case *berthv1.StreamOrder_Snapshot:
		s.log.Info("taking a snapshot", "alloc", task.AllocID, "task", task.Name, "snapshot", o.Snapshot.GetName())
		result, err := p.Snapshot(ctx, task.ID, &drivers.SnapshotRequest{
			Name: o.Snapshot.GetName(), Description: o.Snapshot.GetDescription(),
			Memory: o.Snapshot.GetMemory(), Consistent: o.Snapshot.GetConsistent(),
		})
		if err != nil {
			return nil, err
		}
		return &berthv1.StreamFrame{Body: &berthv1.StreamFrame_Snapshot{Snapshot: snapshotToProto(result)}}, nil
	case *berthv1.StreamOrder_Revert:
		s.log.Info("reverting to a snapshot", "alloc", task.AllocID, "task", task.Name, "snapshot", o.Revert.GetName())
		if r, ok := p.(drivers.DiskReverter); ok && o.Revert.GetDisksOnly() {
			return nil, r.RevertDisks(ctx, task.ID, o.Revert.GetName())
		} else if o.Revert.GetDisksOnly() {
			return nil, problem.New(problem.Unsupported, "disks_only", "the task's driver cannot revert only the disks")
		}
		return nil, p.Revert(ctx, task.ID, o.Revert.GetName())
	case *berthv1.StreamOrder_DeleteSnapshot:
		return nil, p.DeleteSnapshot(ctx, task.ID, o.DeleteSnapshot.GetName())
	}
	list, err := p.Snapshots(ctx, task.ID)
	if err != nil {
		return nil, err
	}
	resp := &berthv1.ListAllocSnapshotsResponse{}
	var parts map[string]drivers.SnapshotPart
	if d, ok := p.(drivers.VolumeSnapshotter); ok {
		if parts, err = d.SnapshotParts(ctx, task.ID); err != nil {
			return nil, err
		}
	}
	for _, snapshot := range list {
		entry := snapshotToProto(snapshot)
		entry.Id, entry.Disks = parts[snapshot.Name].ID, parts[snapshot.Name].Disks
		resp.Snapshots = append(resp.Snapshots, entry)
	}
	return &berthv1.StreamFrame{Body: &berthv1.StreamFrame_Snapshots{Snapshots: resp}}, nil
}

// taskOrder is a request that names a task.
type taskOrder interface {
	GetAllocId() string
	GetTask() string
}

func snapshotOrder(order *berthv1.StreamOrder) (taskOrder, bool) {
	switch o := order.GetOrder().(type) {
	case *berthv1.StreamOrder_Snapshot:
		return o.Snapshot, true
	case *berthv1.StreamOrder_ListSnapshots:
		return o.ListSnapshots, true
	case *berthv1.StreamOrder_Revert:
		return o.Revert, true
	case *berthv1.StreamOrder_DeleteSnapshot:
		return o.DeleteSnapshot, true
	}
	return nil, false
}

func snapshotToProto(s *drivers.Snapshot) *berthv1.AllocSnapshot {
	return &berthv1.AllocSnapshot{
		Name: s.Name, Description: s.Description, Time: timestamppb.New(s.At),
		Memory: s.Memory, Consistent: s.Consistent, Bytes: s.Bytes,
	}
}

// attach connects a console or display to the stream until either is closed.
func (s *Server) attach(ctx context.Context, order *berthv1.StreamOrder, out *sender, in <-chan *berthv1.StreamFrame) error {
	start := order.GetAttach()
	a, task, err := capableDriver[drivers.Attacher](s, start.GetAllocId(), start.GetTask(), order)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	inputReader, input := io.Pipe()
	defer inputReader.Close()
	go func() { // returns when ctx is cancelled or the reader is closed
		defer input.Close()
		for {
			select {
			case <-ctx.Done():
				return
			case f := <-in:
				if _, err := input.Write(f.GetAttach().GetData()); err != nil {
					return
				}
			}
		}
	}()
	s.log.Info("attaching to a VM", "alloc", task.AllocID, "task", task.Name, "channel", start.GetChannel())
	output := streamio.Sender(chunkSize, func(b []byte) error {
		return out.send(attachFrame(&berthv1.AttachFrame{Body: &berthv1.AttachFrame_Data{Data: b}}))
	})
	if err := a.Attach(ctx, task.ID, drivers.Capability(start.GetChannel()), readWriter{inputReader, output}); err != nil {
		return err
	}
	return out.send(attachFrame(&berthv1.AttachFrame{Body: &berthv1.AttachFrame_Done{Done: true}}))
}

func attachFrame(f *berthv1.AttachFrame) *berthv1.StreamFrame {
	return &berthv1.StreamFrame{Body: &berthv1.StreamFrame_Attach{Attach: f}}
}

type readWriter struct {
	io.Reader
	io.Writer
}
