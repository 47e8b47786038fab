package lineage

import (
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

const day = 24 * time.Hour

var (
	epoch = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	// now is an hour after the last change of every node and allocation.
	now     = epoch.Add(30 * day)
	changed = timestamppb.New(now.Add(-time.Hour))
)

type (
	// removed is an item of world that removes n1.
	removed struct{}
	// update is an item of world that stores a new version of the job.
	update func(*berthv1.Job)
)

// world returns a state with the nodes n1 and n2, the job "db" with one VM, and the items. A function changes n1, or
// the job or its group.
func world(items ...any) *state.View {
	config := &structpb.Struct{Fields: map[string]*structpb.Value{"image": structpb.NewStringValue("debian")}}
	job := &berthv1.Job{Namespace: "default", Name: "db", Version: 1, Type: berthv1.Job_service, SubmitTime: timestamppb.New(epoch), Groups: []*berthv1.Group{
		{Name: "g", Count: new(uint32(1)), Tasks: []*berthv1.Task{{Name: "t", Driver: "qemu", Config: config}}},
	}}
	n1, store, next := &berthv1.Node{Id: "n1", Name: "n1", Status: berthv1.Node_ready, StatusTime: changed}, state.New(), map[string]string{}
	for _, item := range items {
		switch item := item.(type) {
		case func(*berthv1.Node):
			item(n1)
		case func(*berthv1.Job):
			item(job)
		case func(*berthv1.Group):
			item(job.Groups[0])
		case removed:
			n1 = nil
		case *berthv1.Alloc:
			if !item.GetIncoming() || item.Ran() {
				next[item.GetPreviousAlloc()] = item.GetId()
			}
		case *berthv1.Volume, update:
		default:
			panic(item)
		}
	}
	store.Update(1, epoch, func(tx *state.Tx) {
		tx.SetFeatureLevel(berthv1.FeatureLevel())
		tx.PutJob(job)
		if tx.PutNode(&berthv1.Node{Id: "n2", Name: "n2", Status: berthv1.Node_ready}); n1 != nil {
			tx.PutNode(n1)
		}
		for _, item := range items {
			switch item := item.(type) {
			case update:
				job = proto.CloneOf(job)
				job.Version++
				item(job)
				tx.PutJob(job)
			case *berthv1.Volume:
				tx.PutVolume(item)
			case *berthv1.Alloc:
				a := proto.CloneOf(item)
				a.NextAlloc = next[a.GetId()]
				tx.PutAlloc(a)
			}
		}
	})
	return store.View()
}

func down(n *berthv1.Node)         { n.Status = berthv1.Node_down }
func disconnected(n *berthv1.Node) { n.Status = berthv1.Node_disconnected }
func oldAgent(n *berthv1.Node)     { n.FeatureLevel = 4 }
func sticky(g *berthv1.Group)      { g.Stateful = &berthv1.Stateful{StickyDisk: true} }
func leased(g *berthv1.Group) {
	g.Tasks[0].Config.Fields["storage"] = structpb.NewStringValue("nfs")
}

const idPrefix = "00000000-0000-4000-8000-00000000000"

func id(n int) string             { return fmt.Sprint(idPrefix, n) }
func shortIDs(text string) string { return strings.ReplaceAll(text, idPrefix, "") }

func created(n int) *timestamppb.Timestamp {
	return timestamppb.New(epoch.Add(time.Duration(n) * time.Hour))
}

// alloc returns the pending allocation n, which follows n-1.
func alloc(n int, node string, edits ...func(*berthv1.Alloc)) *berthv1.Alloc {
	a := &berthv1.Alloc{
		Id: id(n), Namespace: "default", Job: "db", JobVersion: 1, Group: "g", NodeId: node, NodeName: node,
		CreateRevision: uint64(n), CreateTime: created(n), ModifyTime: changed,
	}
	if n > 1 {
		a.PreviousAlloc = id(n - 1)
	}
	for _, edit := range edits {
		edit(a)
	}
	return a
}

func running(a *berthv1.Alloc) {
	a.Status, a.Tasks = berthv1.Alloc_running, []*berthv1.TaskState{{Task: "t", StartTime: a.GetCreateTime()}}
}
func ended(a *berthv1.Alloc)    { a.Status, a.Desired = berthv1.Alloc_complete, berthv1.Alloc_stop }
func ran(a *berthv1.Alloc)      { running(a); ended(a) }
func lost(a *berthv1.Alloc)     { running(a); a.Status = berthv1.Alloc_lost }
func first(a *berthv1.Alloc)    { a.PreviousAlloc = "" }
func canary(a *berthv1.Alloc)   { first(a); a.Canary = true }
func incoming(a *berthv1.Alloc) { a.Incoming = true }
func updated(a *berthv1.Alloc)  { a.JobVersion = 2 }
func migrated(a *berthv1.Alloc) { ran(a); a.Tasks[0].MovedTo = id(int(a.GetCreateRevision()) + 1) }

// volume returns a volume of allocation n. Without a node, it has only a directory on shared storage.
func volume(name string, n int, node string, edits ...func(*berthv1.Volume)) *berthv1.Volume {
	v := volumerules.New("default", "db.g.0."+name, name, &berthv1.VolumeSpec{Pool: volumerules.LocalPool}, &berthv1.Node{Id: node, Name: node})
	v.Status, v.CreateTime = berthv1.Volume_ready, created(n)
	v.State.Instance = &berthv1.InstanceVolume{Job: "db", Group: "g", AllocId: id(n), AllocCreateTime: created(n)}
	if node == "" {
		onStorage(v)
	}
	for _, edit := range edits {
		edit(v)
	}
	return v
}

func onStorage(v *berthv1.Volume) {
	v.State.Instance.Shared = []*berthv1.SharedDirectory{{Storage: "nfs", Task: "t", Path: "dir"}}
}

func open(v *berthv1.Volume) {
	v.State.Writers = append(v.State.Writers, &berthv1.VolumeWriter{NodeId: v.GetNodeId(), AllocId: v.GetState().GetInstance().GetAllocId()})
}

func released(v *berthv1.Volume)  { v.State.Instance.Released = true }
func discarded(v *berthv1.Volume) { v.State.Instance.Discarded = true }
func creating(v *berthv1.Volume)  { v.Status = berthv1.Volume_creating }
func recycled(v *berthv1.Volume)  { volumerules.Recycle(v, epoch, now.Add(time.Minute)) }

func orphaned(v *berthv1.Volume) {
	v.State.Instance.Released, v.State.Instance.Orphaned = true, true
	volumerules.Recycle(v, epoch, time.Time{})
}
