package volumerules

import (
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/footprint"
)

var epoch = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

// level is a feature level as an item of world.
type level uint32

// world returns a state with the namespaces "default" and "small", which has a storage quota of 100 MiB, the
// nodes n1 and n2, and the items. Each node has 1000 MiB in the pool "local", and the shared pool "fast" has 500.
func world(items ...any) *state.View {
	store := state.New()
	store.Update(1, epoch, func(tx *state.Tx) {
		current := level(berthv1.FeatureLevel())
		tx.PutNamespace(&berthv1.Namespace{Name: "default"})
		tx.PutNamespace(&berthv1.Namespace{Name: "small", Quota: &berthv1.Quota{StorageMib: 100}})
		for _, item := range append([]any{node("n1"), node("n2")}, items...) {
			switch item := item.(type) {
			case level:
				current = item
			case *berthv1.Namespace:
				tx.PutNamespace(item)
			case *berthv1.DeletedNamespace:
				tx.PutDeletedNamespace(item)
			case *berthv1.Node:
				tx.PutNode(item)
			case *berthv1.Volume:
				tx.PutVolume(item)
			case *berthv1.Alloc:
				tx.PutAlloc(item)
			case *berthv1.Resource:
				tx.PutResource(item)
			case *berthv1.Job:
				tx.PutJob(item)
			case *berthv1.Image:
				tx.PutImage(item)
			default:
				panic(item)
			}
		}
		tx.SetFeatureLevel(uint32(current))
	})
	return store.View()
}

func edited[T any](x T, edits []func(T)) T {
	for _, edit := range edits {
		edit(x)
	}
	return x
}

func node(id string, edits ...func(*berthv1.Node)) *berthv1.Node {
	return edited(&berthv1.Node{
		Id: id, Name: id, Status: berthv1.Node_ready, StatusTime: timestamppb.New(epoch), Hardware: &berthv1.Hardware{DiskMib: 1000},
		StoragePools: []*berthv1.NodePool{{Name: "fast", CapacityMib: 500}},
	}, edits)
}

func down(n *berthv1.Node) { n.Status = berthv1.Node_down }

func retains(namespace string, mib uint64) func(*berthv1.Node) {
	return func(n *berthv1.Node) {
		n.RetainedDisks = append(n.RetainedDisks, &berthv1.RetainedDisk{Namespace: namespace, Bytes: mib << 20})
	}
}

func declared(info resource.Info, name string, spec proto.Message) *berthv1.Resource {
	ref := info.Ref("", name)
	return &berthv1.Resource{Kind: ref.GetKind(), Namespace: ref.GetNamespace(), Name: ref.GetName(), Spec: resource.Encode(spec)}
}

type volumeEdit = func(*berthv1.Volume)

// volume returns a ready volume in the pool "fast". path is "NAME" or "NAMESPACE/NAME".
func volume(path string, mib uint64, edits ...volumeEdit) *berthv1.Volume {
	namespace, name, found := strings.Cut(path, "/")
	if !found {
		namespace, name = "default", path
	}
	v := New(namespace, name, "id-"+name, &berthv1.VolumeSpec{Pool: "fast", SizeMib: mib}, nil)
	v.Status = berthv1.Volume_ready
	return edited(v, edits)
}

func on(nodeID string) volumeEdit {
	return func(v *berthv1.Volume) { v.NodeId, v.Spec.Pool, v.State.Pool = nodeID, LocalPool, LocalPool }
}

func deleted(v *berthv1.Volume) { v.Name, v.State.DeleteTime = BinName(v), timestamppb.New(epoch) }

func snapshot(name string, usedMiB uint64) volumeEdit {
	return func(v *berthv1.Volume) {
		v.State.Snapshots = append(v.State.Snapshots, &berthv1.VolumeSnapshot{Name: name, SizeMib: footprint.Size(v), UsedMib: usedMiB})
	}
}

func snapshotting(mib uint64) volumeEdit {
	return func(v *berthv1.Volume) {
		v.State.Operation = &berthv1.VolumeOperation{Action: berthv1.VolumeOperation_snapshot, ReservedMib: mib}
	}
}

func copying(mib uint64) volumeEdit { return func(v *berthv1.Volume) { v.State.CopyMib = mib } }

func movingTo(pool, nodeID string) volumeEdit {
	return func(v *berthv1.Volume) { v.State.Move = &berthv1.VolumeCopy{Pool: pool, NodeId: nodeID} }
}

// openBy makes an allocation a writer.
func openBy(a *berthv1.Alloc, edits ...func(*berthv1.VolumeWriter)) volumeEdit {
	return func(v *berthv1.Volume) {
		v.State.ClaimNodes = append(v.State.ClaimNodes, a.GetNodeId())
		v.State.Writers = append(v.State.Writers, edited(&berthv1.VolumeWriter{NodeId: a.GetNodeId(), AllocId: a.GetId()}, edits))
	}
}

func fenced(w *berthv1.VolumeWriter) { w.FenceTime = timestamppb.New(epoch) }

// alloc returns a running allocation that claims the volume "data".
func alloc(job, nodeID, access string, edits ...func(*berthv1.Alloc)) *berthv1.Alloc {
	return edited(&berthv1.Alloc{
		Id: uuid.NewSHA1(uuid.Nil, []byte(job+nodeID)).String(), Namespace: "default", Job: job, Group: "g", NodeId: nodeID,
		Desired: berthv1.Alloc_run, Status: berthv1.Alloc_running,
		Assignment: &berthv1.Assignment{Volumes: []*berthv1.VolumeGrant{{Namespace: "default", Name: "data", Access: access, Pool: "fast"}}},
	}, edits)
}

// wantError checks that err contains a text, or is nil if the text is empty.
func wantError(t *testing.T, name string, err error, text string) {
	t.Helper()
	if p := problem.From(err); (p == nil) != (text == "") || p != nil && !strings.Contains(p.Reason, text) {
		t.Errorf("%s: got %v, want %q", name, err, text)
	}
}
