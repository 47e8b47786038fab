package storage

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/keyring"
	"github.com/berthd/berth/server/internal/storage/volumerules"
	"github.com/berthd/berth/server/internal/storage/volumes"
)

var errNoLUN = problem.New(problem.Exhausted, "", "a snapshot of volume default/data needs a free LUN")

// san is a leader with the volume "data", the lun pool "san", and the node n1.
type san struct {
	*Service
	rpc.Leadership
	VMSettings
	// agent answers the orders to n1.
	agent func(*berthv1.StreamOrder) *berthv1.StreamFrame
}

func (*san) VerifyLeader(context.Context) error                { return nil }
func (*san) Save(*state.View, *volumerules.VM) ([]byte, error) { return nil, nil }

// newSAN must be called in a synctest bubble.
func newSAN(t *testing.T, x *berthv1.VolumeState) *san {
	s, store := &san{}, state.New()
	s.Service = New(&feature.Host{Keyring: keyring.New(keyring.Config{Store: store}), Backend: &rpc.Backend{
		Store: store, Log: slog.New(slog.DiscardHandler), Leadership: s,
		Proposer: func(_ context.Context, e *berthv1.LogEntry) (fsm.Result, error) {
			s.write(func(tx *state.Tx) { tx.PutVolume(e.GetPoolVolumeChanged().GetVolume()) })
			return fsm.Result{}, nil
		},
		Open: func(_ context.Context, _ string, o *berthv1.StreamOrder) (rpc.Stream, error) {
			return &answer{s.agent(o)}, nil
		},
	}})
	s.Settings, x.Id, x.SizeMib = s, uuid.NewString(), 10
	s.write(func(tx *state.Tx) {
		tx.SetFeatureLevel(berthv1.FeatureLevel())
		tx.PutNamespace(&berthv1.Namespace{Name: "default", Quota: &berthv1.Quota{StorageMib: 100}})
		tx.PutResource(&berthv1.Resource{Kind: storagekind.StoragePool.Name, Name: "san", Spec: resource.Encode(&berthv1.StoragePool{Lun: &berthv1.LUNPool{Wwids: []string{"3600a"}}})})
		tx.PutNode(&berthv1.Node{
			Id: "n1", Name: "n1", Status: berthv1.Node_ready, FeatureLevel: berthv1.FeatureLevel(),
			StoragePools: []*berthv1.NodePool{{Name: "san"}, {Name: "fast"}}, Drivers: []*berthv1.DriverInfo{{Name: "qemu", Capabilities: []string{"snapshot"}}},
		})
		tx.PutVolume(&berthv1.Volume{
			Namespace: "default", Name: "data", Status: berthv1.Volume_ready, State: x,
			Spec: &berthv1.VolumeSpec{Pool: x.GetPool(), SizeMib: 10, Content: volumerules.Disk},
		})
	})
	go func() {
		for delay.Sleep(t.Context(), time.Second) == nil {
			_, _ = s.Volumes.Reconcile(t.Context(), "default", "data") // the record shows the outcome
		}
	}()
	return s
}

func (s *san) write(change func(*state.Tx)) { s.Store.Update(s.Store.Revision()+1, time.Now(), change) }
func (s *san) volume() *berthv1.Volume      { return volumerules.Find(s.Store.View(), "default", "data") }

// answer is a stream with one frame.
type answer struct{ frame *berthv1.StreamFrame }

func (*answer) Send(*berthv1.StreamFrame) error { return nil }
func (*answer) Close() error                    { return nil }

func (a *answer) Recv() (frame *berthv1.StreamFrame, _ error) {
	frame, a.frame = a.frame, &berthv1.StreamFrame{Body: &berthv1.StreamFrame_Done{Done: true}}
	return frame, nil
}

func refusal(err *problem.Error) *berthv1.StreamFrame {
	return &berthv1.StreamFrame{Body: &berthv1.StreamFrame_Problem{Problem: err.Proto()}}
}

func result(r *berthv1.VolumeResult) *berthv1.StreamFrame {
	return &berthv1.StreamFrame{Body: &berthv1.StreamFrame_Volume{Volume: r}}
}

func TestMoveWithSnapshotsToLUNs(t *testing.T) {
	// An overwrite is listed with the size of its snapshot, the size to grow to, and the final size.
	const replay = `san "a" 4 4 10, san "b" 6 10 10, `
	for _, test := range []struct{ name, full, orders, pool, handle string }{
		{"enough LUNs", "none", replay + `san "" 0 10 10, destroy fast`, "san", "lun-a"},
		{"too few LUNs", "b", replay + "destroy san", "fast", ""},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newSAN(t, &berthv1.VolumeState{Pool: "fast", Snapshots: []*berthv1.VolumeSnapshot{{Name: "a", SizeMib: 4}, {Name: "b", SizeMib: 6}}})
				var orders []string
				s.agent = func(o *berthv1.StreamOrder) *berthv1.StreamFrame {
					v, name := o.GetVolume().GetAccess().GetVolume(), o.GetVolume().GetName()
					switch x := v.GetState(); o.GetVolume().GetAction() {
					case berthv1.VolumeOrder_stat:
						if x.GetPool() == "san" && len(orders) == 0 {
							return refusal(problem.New(problem.NotFound, "", "no LUN holds the volume"))
						}
					case berthv1.VolumeOrder_destroy:
						orders = append(orders, "destroy "+x.GetPool())
					case berthv1.VolumeOrder_overwrite:
						orders = append(orders, fmt.Sprintf("%s %q %d %d %d", x.GetPool(), name, volumerules.SnapshotOf(v, name).GetSizeMib(), v.GetSpec().GetSizeMib(), x.GetSizeMib()))
						if name == test.full {
							return refusal(errNoLUN)
						}
					}
					return result(&berthv1.VolumeResult{Snapshot: &berthv1.VolumeSnapshot{Handle: "lun-" + name}})
				}
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				_, err := s.Volumes.Update(ctx, s.volume(), volumes.Change{Spec: &berthv1.VolumeSpec{Pool: "san"}})
				if (err == nil) != (test.pool == "san") || err != nil && !strings.Contains(err.Error(), errNoLUN.Reason) {
					t.Errorf("the move returned %v", err)
				}
				if got := strings.Join(orders, ", "); got != test.orders {
					t.Errorf("got the orders %s, want %s", got, test.orders)
				}
				v := s.volume()
				if x := v.GetState(); x.GetPool() != test.pool || len(x.GetSnapshots()) != 2 || x.GetSnapshots()[0].GetHandle() != test.handle || len(x.GetLeftovers()) > 0 {
					t.Errorf("the volume is %v", v)
				}
			})
		})
	}
}

// After the restore of a cluster snapshot, a volume can be larger than its record.
func TestGrowthUnblocksMove(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSAN(t, &berthv1.VolumeState{Pool: "fast"})
		var received uint64
		s.agent = func(o *berthv1.StreamOrder) *berthv1.StreamFrame {
			switch size := o.GetVolume().GetAccess().GetVolume().GetState().GetSizeMib(); o.GetVolume().GetAction() {
			case berthv1.VolumeOrder_send:
				if size < 20 {
					return refusal(problem.New(problem.Conflict, "size", "the volume has 20 MiB in its pool"))
				}
			case berthv1.VolumeOrder_receive:
				received = size
			}
			return result(&berthv1.VolumeResult{})
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		v, err := s.Volumes.Update(ctx, s.volume(), volumes.Change{Spec: &berthv1.VolumeSpec{Pool: "san", SizeMib: 20}})
		if x := v.GetState(); err != nil || x.GetPool() != "san" || x.GetSizeMib() != 20 || received != 20 {
			t.Errorf("received %d MiB, and the move returned %v, %v", received, v, err)
		}
	})
}

// Without a free LUN, a job's VM gets a snapshot of only its own disks, if it has any.
func TestVMSnapshotWithoutFreeLUN(t *testing.T) {
	for name, disks := range map[string]string{"own disk": `{"name": "root", "size": "1GiB"},`, "only volumes": ""} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				id, job := uuid.NewString(), &berthv1.Job{}
				if err := protojson.Unmarshal([]byte(`{"namespace": "default", "name": "db", "version": 1, "groups": [{"name": "g", "volumes": [{"name": "data", "source": "data"}],
					"tasks": [{"name": "vm", "driver": "qemu", "config": {"disks": [`+disks+`{"name": "data", "volume": "data"}]}}]}]}`), job); err != nil {
					t.Fatal(err)
				}
				s := newSAN(t, &berthv1.VolumeState{Pool: "san", Writers: []*berthv1.VolumeWriter{{NodeId: "n1", AllocId: id}}})
				s.write(func(tx *state.Tx) {
					tx.PutNamespace(&berthv1.Namespace{Name: "default", Quota: &berthv1.Quota{StorageMib: 20 << 10}}) // room for the own disk
					tx.PutJob(job)
					tx.PutAlloc(&berthv1.Alloc{Id: id, Namespace: "default", Job: "db", JobVersion: 1, Group: "g", NodeId: "n1", Status: berthv1.Alloc_running})
				})
				s.agent = func(o *berthv1.StreamOrder) *berthv1.StreamFrame {
					switch {
					case o.GetSnapshot() != nil:
						return &berthv1.StreamFrame{Body: &berthv1.StreamFrame_Snapshot{Snapshot: &berthv1.AllocSnapshot{Name: o.GetSnapshot().GetName()}}}
					case o.GetVolume().GetAction() == berthv1.VolumeOrder_snapshot_vm:
						return refusal(errNoLUN)
					}
					return result(&berthv1.VolumeResult{Survey: &berthv1.VolumeSurvey{SnapshotMib: 10}})
				}
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				got, err := s.SnapshotVM(ctx, &berthv1.SnapshotAllocRequest{AllocId: id, Name: "s"})
				if disks == "" {
					if !problem.Is(err, problem.Exhausted) || problem.From(err).Reason != errNoLUN.Reason {
						t.Errorf("got %v, %v; want a refusal", got, err)
					}
				} else if err != nil || got.GetName() != "s" || !slices.Contains(got.GetWarnings(), "the snapshot has only the VM's own disks: "+errNoLUN.Reason) {
					t.Errorf("got %v, %v; want a snapshot with a warning", got, err)
				}
				if x := s.volume().GetState(); x.GetOperation() != nil || len(x.GetSnapshots()) > 0 {
					t.Errorf("the volume has kept a part of the snapshot: %v", x)
				}
			})
		})
	}
}
