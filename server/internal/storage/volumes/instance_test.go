package volumes

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/keyring"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

const allocPrefix = "00000000-0000-4000-8000-00000000000"

func allocID(n int) string { return fmt.Sprint(allocPrefix, n) }

// hour returns the creation time of allocation n.
func hour(n int) *timestamppb.Timestamp {
	return timestamppb.New(time.Date(1999, 1, 1, n, 0, 0, 0, time.UTC))
}

// instances is a leader with the real FSM, the nodes n1 and n2, and the job "db" with one VM.
type instances struct {
	*Manager
	t *testing.T
	// empty lists the nodes that have no data.
	empty  []string
	orders []*berthv1.VolumeOrder
}

// receiver is an answer of an agent that accepts any data.
type receiver struct{ answered }

func (*receiver) Send(*berthv1.StreamFrame) error { return nil }

// newInstances puts the VM's disk on a shared storage, unless that is "".
func newInstances(t *testing.T, storage string) *instances {
	f, store := &instances{t: t}, state.New()
	machine := fsm.New(store, func(err error) { t.Error(err) })
	f.Manager = New(Config{
		Store: store, Keyring: keyring.New(keyring.Config{Store: store}), Log: slog.New(slog.NewTextHandler(t.Output(), nil)),
		VerifyLeader: func(context.Context) error { return nil },
		Propose: func(_ context.Context, e *berthv1.LogEntry) (fsm.Result, error) {
			data, err := proto.Marshal(e)
			return machine.Apply(&raft.Log{Index: store.Revision() + 1, Data: data}).(fsm.Result), err
		},
		Open: func(_ context.Context, node string, order *berthv1.StreamOrder) (Stream, error) {
			frame := &berthv1.StreamFrame{Body: &berthv1.StreamFrame_Done{Done: true}}
			if f.orders = append(f.orders, order.GetVolume()); slices.Contains(f.empty, node) {
				frame.Body = &berthv1.StreamFrame_Problem{Problem: problem.New(problem.NotFound, "", "missing").Proto()}
			}
			return &receiver{answered{frames: []*berthv1.StreamFrame{frame}}}, nil
		},
	})
	config := &structpb.Struct{Fields: map[string]*structpb.Value{"image": structpb.NewStringValue("debian"), "storage": structpb.NewStringValue(storage)}}
	f.write(func(tx *state.Tx) {
		tx.SetFeatureLevel(berthv1.FeatureLevel())
		tx.PutNamespace(&berthv1.Namespace{Name: "shop", Id: "ns"})
		tx.PutJob(&berthv1.Job{Namespace: "shop", NamespaceId: "ns", Name: "db", Version: 1, Type: berthv1.Job_service, Groups: []*berthv1.Group{
			{Name: "g", Tasks: []*berthv1.Task{{Name: "t", Driver: "qemu", Config: config}}}, {Name: "bare"},
		}})
	})
	f.setNode("n1", berthv1.Node_ready)
	f.setNode("n2", berthv1.Node_ready)
	return f
}

func (f *instances) view() *state.View { return f.cfg.Store.View() }

func (f *instances) write(change func(*state.Tx)) {
	f.cfg.Store.Update(f.cfg.Store.Revision()+1, time.Now(), change)
}

func (f *instances) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *instances) setNode(id string, status berthv1.Node_Status) {
	f.write(func(tx *state.Tx) {
		tx.PutNode(&berthv1.Node{Id: id, Name: id, Status: status, StoragePools: []*berthv1.NodePool{{Name: "local"}, {Name: "nfs"}}})
	})
}

// place stores allocation n, which follows n-1.
func (f *instances) place(n int, node string, status berthv1.Alloc_Status, edits ...func(*berthv1.Alloc)) {
	a := &berthv1.Alloc{
		Id: allocID(n), Namespace: "shop", Job: "db", JobVersion: 1, Group: "g", NodeId: node, NodeName: node, Status: status,
		CreateRevision: uint64(n), CreateTime: hour(n),
	}
	if n > 1 {
		a.PreviousAlloc = allocID(n - 1)
	}
	if status != berthv1.Alloc_pending {
		a.Tasks = []*berthv1.TaskState{{Task: "t", StartTime: hour(n)}}
	}
	for _, edit := range edits {
		edit(a)
	}
	f.write(func(tx *state.Tx) { tx.PutAlloc(a) })
}

func (f *instances) volumes() []*berthv1.Volume { return slices.Collect(f.view().Volumes("")) }

// records describes all volumes.
func (f *instances) records() string {
	var lines []string
	for _, v := range f.volumes() {
		x, i := v.GetState(), volumerules.InstanceOf(v)
		fields := []string{v.GetNamespace() + "/" + v.GetName(), x.GetPool() + ":" + v.GetNodeId()}
		for label, applies := range map[string]bool{
			"owner=" + i.GetAllocId(): !i.GetReleased(), "orphan": i.GetOrphaned(), "expires": x.GetExpireTime() != nil, "open": len(x.GetWriters()) > 0,
			"destroyed": v.GetStatus() == berthv1.Volume_deleting, "to=" + x.GetMove().GetNodeId(): x.GetMove() != nil,
		} {
			if applies {
				fields = append(fields, label)
			}
		}
		slices.Sort(fields[2:])
		lines = append(lines, strings.Join(fields, " "))
	}
	return strings.ReplaceAll(strings.Join(lines, "; "), allocPrefix, "")
}

func (f *instances) want(records string) {
	f.t.Helper()
	if got := f.records(); got != records {
		f.t.Errorf("the records are %q, want %q", got, records)
	}
}

// found returns the report of a local volume that allocation n had last.
func found(id string, n int, edits ...func(*berthv1.FoundInstanceVolume)) *berthv1.FoundInstanceVolume {
	v := &berthv1.FoundInstanceVolume{Id: id, Namespace: "shop", NamespaceId: "ns", Local: true, Instance: &berthv1.InstanceVolume{
		Job: "db", Group: "g", AllocId: allocID(n), AllocCreateTime: hour(n),
	}}
	for _, edit := range edits {
		edit(v)
	}
	return v
}

func onStorage(v *berthv1.FoundInstanceVolume) {
	v.Local, v.Instance.Shared = false, []*berthv1.SharedDirectory{{Storage: "nfs", Task: "t", Path: "shop@ns/db/g.0/t", Holder: v.GetInstance().GetAllocId()}}
}

func (f *instances) report(node string, all ...*berthv1.FoundInstanceVolume) (*berthv1.ReportInstanceVolumesResponse, error) {
	return f.AdoptInstanceVolumes(f.t.Context(), &berthv1.ReportInstanceVolumesRequest{NodeId: node, Volumes: all})
}

// adopt reports a volume that must be recorded.
func (f *instances) adopt(node string, v *berthv1.FoundInstanceVolume) {
	f.t.Helper()
	if resp, err := f.report(node, v); err != nil || proto.Size(resp) > 0 {
		f.t.Fatalf("reporting %s: %v, %v", v.GetId(), resp, err)
	}
}
