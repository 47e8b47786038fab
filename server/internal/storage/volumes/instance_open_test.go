package volumes

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// settle does the work of the controllers.
func (f *instances) settle() {
	f.t.Helper()
	for range 3 {
		_, err := f.settleInstances(f.t.Context(), controller.Key{Namespace: "shop", Name: "db"})
		f.must(err)
		for _, v := range f.volumes() {
			_, err := f.nextStep(f.t.Context(), f.view(), v)
			f.must(err)
		}
	}
}

// ask has allocation n ask for its volume. It must wait with the given text, unless that is empty.
func (f *instances) ask(n int, wait string) *berthv1.VolumeState {
	f.t.Helper()
	resp, err := f.tryOpenInstance(f.t.Context(), &berthv1.OpenInstanceVolumeRequest{NodeId: f.view().Alloc(allocID(n)).GetNodeId(), AllocId: allocID(n)})
	if wait == "" {
		f.must(err)
	} else if !problem.Is(err, problem.Unavailable) || !strings.Contains(err.Error(), wait) {
		f.t.Fatalf("allocation %d: got %v, want a wait with %q", n, err, wait)
	}
	return resp.GetVolume().GetState()
}

func TestInstanceVolumeFollowsItsAllocations(t *testing.T) {
	f := newInstances(t, "")
	f.place(1, "n1", berthv1.Alloc_pending)
	f.ask(1, "is being created")
	f.settle()
	id := f.ask(1, "").GetId()
	f.place(1, "n1", berthv1.Alloc_running)
	f.place(2, "n2", berthv1.Alloc_pending)
	f.ask(2, "has not stopped yet")
	f.want("shop/db.g.0 local:n1 open owner=1")

	f.place(1, "n1", berthv1.Alloc_complete)
	f.setNode("n1", berthv1.Node_down)
	f.ask(2, "which is down")
	f.setNode("n1", berthv1.Node_ready)
	f.ask(2, "is being copied from node n1")
	f.want("shop/db.g.0 local:n1 owner=1 to=n2")
	f.settle()
	if got := f.ask(2, "").GetId(); got != id {
		t.Errorf("the successor has volume %s, want %s", got, id)
	}
	f.want("shop/db.g.0 local:n2 open owner=2")

	f.place(2, "n2", berthv1.Alloc_lost)
	f.place(3, "n1", berthv1.Alloc_pending)
	f.write(func(tx *state.Tx) { tx.DeleteNode("n2") })
	f.ask(3, "is being created")
	f.settle()
	if x := f.ask(3, ""); x.GetId() == id || !strings.Contains(x.GetInstance().GetEmptyReason(), "n2, which had the disks, was removed") {
		t.Errorf("after the node's removal, the volume is %v", x)
	}
}

func TestOnlyAWantedAllocationOfTheNodeOpensAVolume(t *testing.T) {
	f := newInstances(t, "")
	f.place(1, "n2", berthv1.Alloc_pending)
	f.place(2, "n1", berthv1.Alloc_failed)
	f.place(3, "n1", berthv1.Alloc_pending, func(a *berthv1.Alloc) { a.Desired = berthv1.Alloc_stop })
	f.place(4, "n1", berthv1.Alloc_pending, func(a *berthv1.Alloc) { a.Group = "bare" })
	for n := 1; n <= 5; n++ {
		if _, err := f.OpenInstanceVolume(t.Context(), &berthv1.OpenInstanceVolumeRequest{NodeId: "n1", AllocId: allocID(n)}); !problem.Is(err, problem.Denied) {
			t.Errorf("allocation %d: got %v", n, err)
		}
	}
	f.want("")
}

func TestSharedDirectoriesBelongToTheirJob(t *testing.T) {
	f := newInstances(t, "nfs")
	directory := func(n int) *berthv1.SharedDirectory { return f.ask(n, "").GetInstance().GetShared()[0] }
	f.place(1, "n1", berthv1.Alloc_lost) // an earlier release has started it
	f.place(2, "n2", berthv1.Alloc_pending)
	f.ask(2, "is being created")
	earlier, purged := directory(2), f.volumes()[0]
	if earlier.GetPath() != "shop@ns/db/g.0/t" || earlier.GetHolder() != allocID(2) {
		t.Errorf("the successor has %v", earlier)
	}

	f.write(func(tx *state.Tx) { tx.DeleteAlloc(allocID(1)); tx.DeleteAlloc(allocID(2)) })
	f.settle()
	f.place(3, "n1", berthv1.Alloc_pending, func(a *berthv1.Alloc) { a.PreviousAlloc = "" })
	f.ask(3, "is being created")
	own := f.ask(3, "")
	if d := directory(3); d.GetPath() != ".instances/"+own.GetId()+"/t-machine" {
		t.Errorf("a job of the same name has %v", d)
	}

	f.must(f.RestoreToInstance(t.Context(), volumerules.Stored(f.view(), purged), f.view().Alloc(allocID(3)), ""))
	f.place(3, "n1", berthv1.Alloc_complete, func(a *berthv1.Alloc) { a.PreviousAlloc = "" })
	f.place(4, "n2", berthv1.Alloc_pending)
	if d := directory(4); d.GetPath() != earlier.GetPath() || d.GetHolder() != allocID(4) {
		t.Errorf("after the restore, the instance has %v", d)
	}

	f.adopt("n1", found("namesake", 9, onStorage)) // lists the directory in use
	for _, v := range f.volumes() {
		if volumerules.InstanceOf(v).GetReleased() {
			f.must(f.Discard(t.Context(), v))
		}
	}
	f.settle()
	var destroyed []string
	for _, o := range slices.DeleteFunc(f.orders, func(o *berthv1.VolumeOrder) bool { return o.GetAction() == berthv1.VolumeOrder_stat }) {
		destroyed = append(destroyed, o.GetAction().String()+" "+volumerules.InstanceOf(o.GetAccess().GetVolume()).GetShared()[0].GetPath())
	}
	if want := []string{"destroy_shared " + own.GetInstance().GetShared()[0].GetPath()}; !slices.Equal(destroyed, want) || len(f.volumes()) != 1 {
		t.Errorf("the orders are %q, want %q, and the records %q", destroyed, want, f.records())
	}
}

func TestRestoreNeedsADiskOfTheInstance(t *testing.T) {
	for disk, fits := range map[string]bool{"t/root": true, "former/root": true, "t/unrelated": false} {
		f := newInstances(t, "")
		f.place(2, "n1", berthv1.Alloc_running)
		f.adopt("n1", found("b", 1, expiring))
		entry := f.volumes()[0]
		f.adopt("n1", found("a", 2))
		task, name, _ := strings.Cut(disk, "/")
		f.cfg.Open = func(context.Context, string, *berthv1.StreamOrder) (Stream, error) {
			result := &berthv1.VolumeResult{Disks: []*berthv1.InstanceDisk{{Task: task, Name: name}}}
			return &answered{frames: []*berthv1.StreamFrame{{Body: &berthv1.StreamFrame_Volume{Volume: result}}, {Body: &berthv1.StreamFrame_Done{Done: true}}}}, nil
		}
		if err := f.RestoreToInstance(t.Context(), entry, f.view().Alloc(allocID(2)), ""); (err == nil) != fits || !fits && !problem.Is(err, problem.Conflict) {
			t.Errorf("%s: got %v", disk, err)
		}
		f.place(2, "n1", berthv1.Alloc_complete)
		f.place(3, "n1", berthv1.Alloc_pending)
		if x := f.ask(3, ""); (x.GetId() == "b") != fits || (x.GetInstance().GetRestoreId() != "") != fits || len(f.volumes()) != 2 {
			t.Errorf("%s: the successor has %v of %q", disk, x, f.records())
		}
	}
}

// endless is a stream that always has a chunk, and whose agent reads nothing.
type endless struct {
	doneStream
	ctx  context.Context //nolint:containedctx // it ends the stream
	read *int
}

func (s endless) Send(*berthv1.StreamFrame) error { <-s.ctx.Done(); return s.ctx.Err() }

func (s endless) Recv() (*berthv1.StreamFrame, error) {
	if *s.read++; *s.read > 100 {
		<-s.ctx.Done()
	}
	return &berthv1.StreamFrame{Body: &berthv1.StreamFrame_Chunk{Chunk: &berthv1.FileChunk{}}}, nil
}

func TestSlowReceiverSlowsDownAMove(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, read := newInstances(t, ""), 0
		f.place(1, "n1", berthv1.Alloc_complete)
		f.adopt("n1", found("a", 1))
		f.place(2, "n2", berthv1.Alloc_pending)
		f.ask(2, "is being copied")
		f.cfg.Open = func(ctx context.Context, _ string, _ *berthv1.StreamOrder) (Stream, error) {
			return endless{ctx: ctx, read: &read}, nil
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := f.move(ctx, f.view(), f.volumes()[0]); err == nil || read > 2 {
			t.Errorf("read %d chunks for an agent that has taken none: %v", read, err)
		}
		f.want("shop/db.g.0 local:n1 owner=1 to=n2")
	})
}
