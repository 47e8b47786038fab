package volumes

import (
	"context"
	"io"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// heldStream is the stream of an order whose agent the test plays.
type heldStream struct {
	up, down chan *berthv1.StreamFrame
	close    func()
}

func (s *heldStream) Send(f *berthv1.StreamFrame) error { s.down <- f; return nil }
func (s *heldStream) Close() error                      { s.close(); return nil }

func (s *heldStream) Recv() (*berthv1.StreamFrame, error) {
	if f, ok := <-s.up; ok {
		return f, nil
	}
	return nil, io.EOF
}

// restoreLab has begun the restore of a VM with the volumes root and data, whose order is in flight.
type restoreLab struct {
	*failover
	t        *testing.T
	stream   *heldStream
	result   chan error
	reported *berthv1.RestoreStatus
}

func newRestoreLab(t *testing.T, agentLevel uint32) *restoreLab {
	l := &restoreLab{failover: newFailover(), t: t, result: make(chan error, 1)}
	l.stream = &heldStream{up: make(chan *berthv1.StreamFrame), down: make(chan *berthv1.StreamFrame, 1)}
	l.stream.close = sync.OnceFunc(func() { close(l.stream.up) })
	l.setNode("n1", func(n *berthv1.Node) { n.Status, n.FeatureLevel = berthv1.Node_ready, agentLevel })
	l.write(func(tx *state.Tx) { tx.SetFeatureLevel(volumerules.RestoreLevel) })
	l.cfg.Open = func(context.Context, string, *berthv1.StreamOrder) (Stream, error) { return l.stream, nil }
	l.cfg.Propose = func(_ context.Context, e *berthv1.LogEntry) (fsm.Result, error) {
		l.write(func(tx *state.Tx) {
			for _, change := range append(e.GetPoolVolumeChanged().GetAlso(), e.GetPoolVolumeChanged()) {
				tx.PutVolume(change.GetVolume())
			}
		})
		return fsm.Result{}, nil
	}
	vm := &volumerules.VM{Alloc: l.store.View().Alloc(l.writer), Task: &berthv1.Task{Name: "vm"}}
	for _, name := range []string{"root", "data"} {
		v := &berthv1.Volume{Namespace: "default", Name: name, Spec: &berthv1.VolumeSpec{Pool: "fast"}, State: &berthv1.VolumeState{
			Id: name, Pool: "fast", Writers: []*berthv1.VolumeWriter{{NodeId: "n1", AllocId: l.writer}},
		}}
		l.write(func(tx *state.Tx) { tx.PutVolume(v) })
		vm.Volumes, vm.Parts = append(vm.Volumes, v), append(vm.Parts, &berthv1.VMSnapshotVolume{Disk: name, Volume: name, VolumeId: name})
	}
	go func() {
		l.result <- l.RestoreVM(t.Context(), vm, vm.Parts, &berthv1.VMRestore{Id: "b1"}, func(r *berthv1.RestoreStatus) { l.reported = r })
	}()
	synctest.Wait()
	go func() { _, _ = l.Reconcile(t.Context(), "default", "root") }() // the records show the outcome
	synctest.Wait()
	return l
}

func (l *restoreLab) volume(name string) *berthv1.Volume {
	return volumerules.Find(l.store.View(), "default", name)
}

// chunk sends a chunk from the agent, and lets the leader poll.
func (l *restoreLab) chunk(p *berthv1.CopyProgress) {
	data, _ := proto.Marshal(p)
	l.stream.up <- &berthv1.StreamFrame{Body: &berthv1.StreamFrame_Chunk{Chunk: &berthv1.FileChunk{Data: data}}}
	time.Sleep(time.Second)
	synctest.Wait()
}

func (l *restoreLab) wantPhase(phase berthv1.RestoreStatus_Phase) {
	l.t.Helper()
	for _, name := range []string{"root", "data"} {
		if r := volumerules.RestoreOf(l.store.View(), l.volume(name), time.Now()); r == nil || r.GetPhase() != phase || len(r.GetVolumes()) != 2 {
			l.t.Fatalf("the restore of %s is %v, want the phase %s", name, r, phase)
		}
	}
}

// wantCancelled checks that the caller has an error, and that the agent's order has been interrupted.
func (l *restoreLab) wantCancelled() {
	l.t.Helper()
	if err := <-l.result; !problem.Is(err, problem.Conflict) {
		l.t.Errorf("RestoreVM: %v", err)
	}
	if _, open := <-l.stream.up; open {
		l.t.Error("the order continues")
	}
}

func TestCancelWhileVerifying(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newRestoreLab(t, volumerules.RestoreLevel)
		l.wantPhase(berthv1.RestoreStatus_verifying)
		stale := l.volume("root")
		if r, err := l.CancelRestore(t.Context(), l.volume("data"), false); err != nil || r.GetPhase() != berthv1.RestoreStatus_verifying {
			t.Fatalf("CancelRestore = %v, %v", r, err)
		}
		l.wantCancelled()
		if err := l.beginWriting(t.Context(), stale); err == nil {
			t.Error("a cancelled restore may write")
		}
		l.wantPhase(berthv1.RestoreStatus_failed)
		if r := volumerules.RestoreOf(l.store.View(), l.volume("root"), time.Now().Add(25*time.Hour)); r != nil {
			t.Errorf("a day later, the status is %v", r)
		}
		if _, err := l.CancelRestore(t.Context(), l.volume("root"), true); !problem.Is(err, problem.NotFound) {
			t.Errorf("cancelling again: %v", err)
		}
	})
}

func TestCancelWhileWriting(t *testing.T) {
	for _, level := range []uint32{volumerules.RestoreLevel - 1, volumerules.RestoreLevel} {
		synctest.Test(t, func(t *testing.T) {
			l := newRestoreLab(t, level)
			if level == volumerules.RestoreLevel { // an older agent does not ask
				l.chunk(nil)
				<-l.stream.down
			}
			if l.chunk(&berthv1.CopyProgress{Step: "waiting for data"}); l.reported.GetReason() != "waiting for data" {
				t.Errorf("the stalled restore has the status %v", l.reported)
			}
			l.chunk(&berthv1.CopyProgress{Done: 1, Total: 2})
			if l.wantPhase(berthv1.RestoreStatus_writing); l.reported.GetDone() != 1 || l.reported.GetReason() != "" {
				t.Errorf("the caller has the progress %v", l.reported)
			}
			if _, err := l.CancelRestore(t.Context(), l.volume("root"), false); err == nil || !strings.Contains(err.Error(), "half-written") {
				t.Fatalf("cancelling without force: %v", err)
			}
			if _, err := l.CancelRestore(t.Context(), l.volume("root"), true); err != nil {
				t.Fatal(err)
			}
			l.wantCancelled()
			l.wantPhase(berthv1.RestoreStatus_incomplete)
			v := l.volume("data")
			_, backupErr := l.Backup(t.Context(), v, "")
			_, _, cloneErr := volumerules.CloneSource(l.store.View(), "default", &berthv1.VolumeSpec{Clone: "data"})
			snapshotErr := checkOperation(l.store.View(), v, &berthv1.VolumeOperation{Action: berthv1.VolumeOperation_snapshot, Name: "s"})
			openErr := addWriter(l.store.View(), proto.CloneOf(v), volumerules.Claim{Alloc: l.store.View().Alloc(l.next)}, &berthv1.OpenVolumeRequest{AllocId: l.next})
			for i, err := range []error{backupErr, cloneErr, snapshotErr, openErr} {
				if err == nil || !strings.Contains(err.Error(), "is incomplete") {
					t.Errorf("use %d of the incomplete volume: %v", i, err)
				}
			}
		})
	}
}

func TestSelectToDelete(t *testing.T) {
	all := []*berthv1.StoredBackup{{SourceId: "vm", Id: "1"}, {SourceId: "vm", Id: "2"}, {SourceId: "namesake", Id: "3"}, {SourceId: "vm", Id: "4", Foreign: true}}
	if selected, remaining, err := selectToDelete(all, "vm", []string{"1", "1"}); err != nil || len(selected) != 1 || len(remaining) != 1 || remaining[0] != all[1] {
		t.Errorf("selectToDelete = %v, %v, %v", selected, remaining, err)
	}
	for _, ids := range [][]string{nil, {""}, {"1", "3"}, {"4"}} {
		if selected, _, err := selectToDelete(all, "vm", ids); err == nil {
			t.Errorf("%q selects %v", ids, selected)
		}
	}
}
