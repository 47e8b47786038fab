package access

import (
	"bytes"
	"context"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/mock"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// fakeVMDriver is a driver with VM capabilities. Its console prints some scrollback, then echoes input in
// upper case until it reads "bye".
type fakeVMDriver struct {
	drivers.Driver
	capabilities []drivers.Capability
	calls        []string
	kept         []*drivers.Snapshot
	png          []byte
}

func (b *fakeVMDriver) Info() drivers.Info {
	return drivers.Info{Name: "box", Capabilities: b.capabilities}
}

func (b *fakeVMDriver) Control(_ context.Context, id string, action drivers.Action) error {
	b.calls = append(b.calls, string(action)+" "+id)
	return nil
}

func (b *fakeVMDriver) Screenshot(context.Context, string) ([]byte, error) { return b.png, nil }

func (b *fakeVMDriver) Snapshot(_ context.Context, _ string, req *drivers.SnapshotRequest) (*drivers.Snapshot, error) {
	s := &drivers.Snapshot{Name: req.Name, Description: req.Description, At: time.Unix(1, 0), Memory: req.Memory, Consistent: req.Consistent, Bytes: 5}
	b.kept = append(b.kept, s)
	return s, nil
}

func (b *fakeVMDriver) Snapshots(context.Context, string) ([]*drivers.Snapshot, error) {
	return b.kept, nil
}

func (b *fakeVMDriver) Revert(_ context.Context, _ string, name string) error {
	if name != "s1" {
		return problem.New(problem.NotFound, "name", "there is no snapshot %q", name)
	}
	b.calls = append(b.calls, "revert "+name)
	return nil
}

func (b *fakeVMDriver) DeleteSnapshot(_ context.Context, _ string, name string) error {
	b.calls = append(b.calls, "delete "+name)
	return nil
}

func (b *fakeVMDriver) Attach(ctx context.Context, _ string, channel drivers.Capability, rw io.ReadWriter) error {
	defer func() {
		if ctx.Err() != nil {
			b.calls = append(b.calls, "left")
		}
	}()
	if _, err := io.WriteString(rw, string(channel)+" scrollback\n"); err != nil {
		return err
	}
	buf := make([]byte, 100)
	for {
		n, err := rw.Read(buf)
		if err != nil {
			return ctx.Err()
		}
		if string(buf[:n]) == "bye" {
			return nil
		}
		if _, err := rw.Write(bytes.ToUpper(buf[:n])); err != nil {
			return err
		}
	}
}

func newFakeVMDriver(t *testing.T, capabilities ...drivers.Capability) (*Server, *fakeVMDriver) {
	s, o := newServer(t)
	b := &fakeVMDriver{Driver: mock.New(mock.NewHost()), capabilities: capabilities, png: []byte("a picture")}
	o.driver = b
	return s, b
}

func TestMachine(t *testing.T) {
	s, b := newFakeVMDriver(t, drivers.CapPause, drivers.CapScreenshot, drivers.CapSnapshot)
	control := func(action string) *berthv1.StreamOrder {
		return &berthv1.StreamOrder{Order: &berthv1.StreamOrder_Control{Control: &berthv1.ControlAllocRequest{AllocId: "a1", Task: "web", Action: action}}}
	}
	for _, action := range []string{"pause", "resume"} {
		if frames, last := serve(t, s, control(action)); len(frames) > 0 || !last.GetDone() {
			t.Errorf("%s: %v %v", action, frames, last)
		}
	}
	for _, action := range []string{"suspend", "jump", ""} {
		if _, last := serve(t, s, control(action)); last.GetProblem().GetKind() != "unsupported" {
			t.Errorf("%q: %v", action, last)
		}
	}
	shoot := &berthv1.StreamOrder{Order: &berthv1.StreamOrder_Screenshot{Screenshot: &berthv1.ScreenshotAllocRequest{AllocId: "a1"}}}
	if frames, _ := serve(t, s, shoot); len(frames) != 1 || string(frames[0].GetScreenshot().GetPng()) != "a picture" {
		t.Errorf("screenshot: %v", frames)
	}
	b.png = make([]byte, maxScreenshot+1)
	if _, last := serve(t, s, shoot); last.GetProblem() == nil {
		t.Errorf("oversized screenshot: %v", last)
	}

	make1 := &berthv1.SnapshotAllocRequest{AllocId: "a1", Name: "s1", Memory: true}
	if frames, _ := serve(t, s, &berthv1.StreamOrder{Order: &berthv1.StreamOrder_Snapshot{Snapshot: make1}}); len(frames) != 1 || frames[0].GetSnapshot().GetBytes() != 5 {
		t.Errorf("snapshot: %v", frames)
	}
	list := &berthv1.StreamOrder{Order: &berthv1.StreamOrder_ListSnapshots{ListSnapshots: &berthv1.ListAllocSnapshotsRequest{AllocId: "a1"}}}
	if frames, _ := serve(t, s, list); len(frames) != 1 || len(frames[0].GetSnapshots().GetSnapshots()) != 1 || !frames[0].GetSnapshots().GetSnapshots()[0].GetMemory() {
		t.Errorf("snapshots: %v", frames)
	}
	for name, kind := range map[string]string{"s1": "", "s2": "not_found"} {
		if _, last := serve(t, s, &berthv1.StreamOrder{Order: &berthv1.StreamOrder_Revert{Revert: &berthv1.RevertAllocRequest{AllocId: "a1", Name: name}}}); last.GetProblem().GetKind() != kind {
			t.Errorf("revert %s: %v", name, last)
		}
	}
	serve(t, s, &berthv1.StreamOrder{Order: &berthv1.StreamOrder_DeleteSnapshot{DeleteSnapshot: &berthv1.DeleteAllocSnapshotRequest{AllocId: "a1", Name: "s1"}}})
	if got := strings.Join(b.calls, ", "); got != "pause a1/web, resume a1/web, revert s1, delete s1" {
		t.Errorf("driver calls = %q", got)
	}
}

func attachOrder(channel string) *berthv1.StreamOrder {
	return &berthv1.StreamOrder{Order: &berthv1.StreamOrder_Attach{Attach: &berthv1.AttachStart{AllocId: "a1", Channel: channel}}}
}

func typed(text string) *berthv1.StreamFrame {
	return attachFrame(&berthv1.AttachFrame{Body: &berthv1.AttachFrame_Data{Data: []byte(text)}})
}

func TestAttach(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, b := newFakeVMDriver(t, drivers.CapConsole)
		ctx, cancel := context.WithCancel(t.Context())
		p := newPipe(ctx)
		go s.Serve(ctx, attachOrder("console"), p)
		var shown strings.Builder
		for _, text := range []string{"ls", "bye", "too late"} {
			p.down <- typed(text)
			synctest.Wait()
		}
		done := false
		for f := range p.up {
			shown.Write(f.GetAttach().GetData())
			done = done || f.GetAttach().GetDone()
		}
		cancel()
		if shown.String() != "console scrollback\nLS" || !done || len(b.calls) > 0 {
			t.Errorf("shown %q, done %v, %v", shown.String(), done, b.calls)
		}

		p = newPipe(t.Context()) // a client that disconnects
		served := make(chan struct{})
		go func() { defer close(served); s.Serve(t.Context(), attachOrder("console"), p) }()
		synctest.Wait()
		close(p.down)
		<-served
		synctest.Wait()
		if strings.Join(b.calls, "") != "left" {
			t.Errorf("the driver still serves a disconnected client: %v", b.calls)
		}

		p = newPipe(t.Context())
		close(p.down)
		s.Serve(t.Context(), attachOrder("vnc"), p)
		if last := <-p.up; last.GetProblem().GetKind() != "unsupported" {
			t.Errorf("a channel that the driver does not have: %v", last)
		}
	})
}
