package volumes

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// answered is a stream that returns its frames.
type answered struct {
	doneStream
	frames []*berthv1.StreamFrame
}

func (a *answered) Recv() (frame *berthv1.StreamFrame, err error) {
	if len(a.frames) == 0 {
		return a.doneStream.Recv()
	}
	frame, a.frames = a.frames[0], a.frames[1:]
	return frame, nil
}

// Each step of an operation runs on a new leader, which knows only the records.
func TestVMOperationsSurviveTheLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFailover()
		f.setNode("n1", func(n *berthv1.Node) { n.Status = berthv1.Node_ready })
		vm := &volumerules.VM{Alloc: f.store.View().Alloc(f.writer), Group: &berthv1.Group{Name: "g"}, Task: &berthv1.Task{Name: "vm"}}
		for _, name := range []string{"root", "removed"} {
			v := &berthv1.Volume{Namespace: "default", Name: name, Status: berthv1.Volume_ready, Spec: &berthv1.VolumeSpec{Pool: "fast"}, State: &berthv1.VolumeState{
				Id: uuid.NewString(), Pool: "fast", Writers: []*berthv1.VolumeWriter{{NodeId: "n1", AllocId: f.writer}},
			}}
			f.write(func(tx *state.Tx) { tx.PutVolume(v) })
			vm.Volumes, vm.Parts = append(vm.Volumes, v), append(vm.Parts, &berthv1.VMSnapshotVolume{Disk: name, Volume: name, VolumeId: v.GetState().GetId()})
		}
		stored := func(i int) *berthv1.Volume { return volumerules.Stored(f.store.View(), vm.Volumes[i]) }
		var result *berthv1.VolumeResult // nil: the answer is lost
		var redefineErr error
		var redefined []string
		var sent *berthv1.VolumeOrder
		leader := func() *Manager {
			cfg := f.cfg
			cfg.Log, cfg.Propose = slog.New(slog.DiscardHandler), func(_ context.Context, e *berthv1.LogEntry) (fsm.Result, error) {
				view, first := f.store.View(), e.GetPoolVolumeChanged()
				f.write(func(tx *state.Tx) {
					for _, change := range append([]*berthv1.PoolVolumeChanged{first}, first.GetAlso()...) {
						tx.DeleteVolume(volumerules.Stored(view, change.GetVolume()))
						tx.PutVolume(change.GetVolume())
					}
				})
				return fsm.Result{}, nil
			}
			cfg.Open = func(_ context.Context, _ string, o *berthv1.StreamOrder) (Stream, error) {
				answer := result
				if o.GetVolume().GetVm() != nil {
					sent = o.GetVolume()
				}
				if o.GetVolume().GetAction() == berthv1.VolumeOrder_stat {
					answer = &berthv1.VolumeResult{Survey: &berthv1.VolumeSurvey{SnapshotMib: 1}}
				} else if answer == nil {
					return nil, problem.New(problem.Unavailable, "", "no session")
				}
				frames := []*berthv1.StreamFrame{{Body: &berthv1.StreamFrame_Volume{Volume: answer}}}
				return &answered{frames: frames}, nil
			}
			m := New(cfg)
			m.Redefine = func(_ context.Context, _ string, op *berthv1.VMOperation) error {
				redefined = append(redefined, op.GetSnapshot().GetJob())
				return redefineErr
			}
			return m
		}
		begin := func(call func(context.Context, *Manager) error) {
			t.Helper()
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			if err := call(ctx, leader()); !problem.Is(err, problem.Timeout) {
				t.Fatalf("the operation has not begun: %v", err)
			}
		}
		step := func(answer *berthv1.VolumeResult, busy bool) {
			t.Helper()
			result = answer
			for _, name := range []string{"removed", "root"} {
				_, _ = leader().Reconcile(t.Context(), "default", name) // the records show the outcome
			}
			for i := range vm.Volumes {
				if (stored(i).GetState().GetOperation() != nil) != busy {
					t.Fatalf("after the answer %v: %v", answer, stored(i))
				}
			}
		}

		begin(func(ctx context.Context, m *Manager) error {
			return m.SnapshotVM(ctx, vm, &berthv1.SnapshotAllocRequest{Name: "s"}, nil)
		})
		step(nil, true)
		step(&berthv1.VolumeResult{Snapshots: []*berthv1.VolumeSnapshot{{}, {}}, OwnDisks: true}, false)
		s := volumerules.SnapshotOf(stored(0), "s").GetVm()
		if other := volumerules.SnapshotOf(stored(1), "s").GetVm(); s.GetId() == "" || other.GetId() != s.GetId() {
			t.Fatalf("the parts are %v and %v", s, other)
		}

		// A volume gets a snapshot of its own under the same name, and the VM's snapshot stays whole.
		f.write(func(tx *state.Tx) { tx.SetFeatureLevel(volumerules.VMSnapshotLevel) })
		begin(func(ctx context.Context, m *Manager) error {
			_, _, err := m.Operate(ctx, stored(0), berthv1.VolumeOperation_snapshot, "s")
			return err
		})
		step(&berthv1.VolumeResult{}, false)
		own := volumerules.SnapshotOf(stored(0), "s")
		if own == nil || own.GetVm() != nil || own.GetId() == s.GetId() {
			t.Fatalf("the volume's snapshot is %v", own)
		}
		if _, _, err := leader().Operate(t.Context(), stored(0), berthv1.VolumeOperation_snapshot, "s"); !problem.Is(err, problem.Exists) {
			t.Errorf("a second snapshot of that name: %v", err)
		}
		vm.Volumes = []*berthv1.Volume{stored(0), stored(1)}
		if all := vm.Snapshots(); len(all) != 1 || all[0].GetName() != "s" || vm.Describe(all[0], &berthv1.AllocSnapshot{Id: s.GetId()}).GetObstacle() != "" {
			t.Fatalf("the VM has the snapshots %v", all)
		}

		if err := leader().set(t.Context(), stored(1), func(v *berthv1.Volume) { v.State.Writers = nil; moveToBin(v, false) }); err != nil {
			t.Fatal(err)
		}
		vm.Reverted = &volumerules.Reverted{Spec: &berthv1.VM{Cpus: 1}, Returning: []string{vm.Parts[1].GetVolumeId()}, VMID: "vm-id"}
		begin(func(ctx context.Context, m *Manager) error { return m.RevertVM(ctx, vm, "s", s, false) })
		step(nil, true)
		if step(&berthv1.VolumeResult{Unfinished: "the pool is full"}, true); !strings.Contains(stored(0).GetStatusReason(), "the pool is full") {
			t.Errorf("the reason is %q", stored(0).GetStatusReason())
		}
		redefineErr = errors.New("the leader has changed")
		step(&berthv1.VolumeResult{}, true)
		redefineErr = nil
		step(&berthv1.VolumeResult{}, false)
		if v := stored(1); volumerules.Deleted(v) || v.GetState().GetVmId() != "vm-id" || strings.Join(redefined, " ") != "db db" {
			t.Errorf("redefined %q; the removed disk is %v", redefined, v)
		}
		if sent.GetName() != "s" || sent.GetVm().GetSnapshot().GetId() != s.GetId() {
			t.Errorf("the revert was ordered with %v", sent)
		}

		begin(func(ctx context.Context, m *Manager) error { return m.DeleteVMSnapshot(ctx, "default", "s", s) })
		step(&berthv1.VolumeResult{}, false)
		if left := append(stored(0).GetState().GetSnapshots(), stored(1).GetState().GetSnapshots()...); len(left) != 1 || left[0].GetId() != own.GetId() {
			t.Errorf("the deletion of the VM's snapshot has left %v", left)
		}
	})
}
