package volumes

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/keyring"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// failover is a volume in a shared pool. Its writer is on n1, and a replacement waits on n2.
type failover struct {
	*Manager
	store        *state.Store
	writer, next string // allocation IDs
	// events lists the orders and stops.
	events []string
	// orderErr is the agents' answer to every order.
	orderErr error
}

func newFailover() *failover {
	f := &failover{store: state.New(), writer: uuid.NewString(), next: uuid.NewString()}
	f.Manager = New(Config{
		Store: f.store, Propose: f.apply, Open: f.answer, Keyring: keyring.New(keyring.Config{Store: f.store}),
		VerifyLeader: func(context.Context) error { return nil }, Log: slog.New(slog.DiscardHandler),
	})
	f.write(func(tx *state.Tx) {
		for _, id := range []string{"n1", "n2", "n3"} {
			tx.PutNode(&berthv1.Node{Id: id, Name: id, Status: berthv1.Node_ready, StatusTime: timestamppb.Now(), FeatureLevel: 3,
				StoragePools: []*berthv1.NodePool{{Name: "fast", Fences: true}}})
		}
		grant := &berthv1.VolumeGrant{Namespace: "default", Name: "data", Pool: "fast", Access: berthv1.AccessSingleWriter}
		for node, id := range map[string]string{"n1": f.writer, "n2": f.next} {
			tx.PutAlloc(&berthv1.Alloc{Id: id, Namespace: "default", Job: "db", Group: "g", NodeId: node,
				Assignment: &berthv1.Assignment{Volumes: []*berthv1.VolumeGrant{grant}}})
		}
		tx.PutVolume(&berthv1.Volume{Namespace: "default", Name: "data", Spec: &berthv1.VolumeSpec{Pool: "fast"}, State: &berthv1.VolumeState{
			Id: "id", Pool: "fast", ClaimNodes: []string{"n1", "n2"}, Writers: []*berthv1.VolumeWriter{{NodeId: "n1", AllocId: f.writer}},
		}})
	})
	f.setNode("n1", func(n *berthv1.Node) { n.Status = berthv1.Node_down })
	return f
}

func (f *failover) write(change func(*state.Tx)) {
	f.store.Update(f.store.Revision()+1, time.Now(), change)
}

func (f *failover) setNode(id string, edit func(*berthv1.Node)) {
	n := proto.CloneOf(f.store.View().Node(id))
	edit(n)
	f.write(func(tx *state.Tx) { tx.PutNode(n) })
}

func (f *failover) setAlloc(id string, edit func(*berthv1.Alloc)) {
	a := proto.CloneOf(f.store.View().Alloc(id))
	edit(a)
	f.write(func(tx *state.Tx) { tx.PutAlloc(a) })
}

func (f *failover) losePool(nodes ...string) {
	for _, id := range nodes {
		f.setNode(id, func(n *berthv1.Node) { n.StoragePools[0].Problem = "timeout" })
	}
}

func (f *failover) apply(_ context.Context, e *berthv1.LogEntry) (fsm.Result, error) {
	if v := e.GetPoolVolumeChanged().GetVolume(); v != nil {
		f.write(func(tx *state.Tx) { tx.PutVolume(v) })
	}
	for _, c := range e.GetPlan().GetChanges() {
		f.setAlloc(c.GetAllocId(), func(a *berthv1.Alloc) {
			a.Desired, f.events = c.GetDesired(), append(f.events, "stop "+a.GetNodeId())
		})
	}
	return fsm.Result{}, nil
}

func (f *failover) answer(_ context.Context, _ string, o *berthv1.StreamOrder) (Stream, error) {
	f.events = append(f.events, o.GetVolume().GetAction().String())
	return doneStream{}, f.orderErr
}

// after waits for d, and then reconciles the volume once.
func (f *failover) after(d time.Duration) {
	time.Sleep(d)
	_, _ = f.reconcileWriters(context.Background(), controller.Key{Namespace: "default", Name: "data"}) // failures show in the record
}

func TestReconcileWriters(t *testing.T) {
	const margin = volumerules.SilenceMargin
	ready := func(n *berthv1.Node) { n.Status, n.StatusTime = berthv1.Node_ready, timestamppb.Now() }
	exit := func(a *berthv1.Alloc) { a.Status, a.ModifyTime = berthv1.Alloc_complete, timestamppb.Now() }
	stopNext := func(f *failover) { f.setAlloc(f.next, func(a *berthv1.Alloc) { a.Desired = berthv1.Alloc_stop }) }
	for _, test := range []struct {
		name string
		run  func(*failover)
		// writer is "open", "fenced" or "removed". reason is the start of the volume's status reason.
		events, writer, reason string
	}{
		{"within the margin", func(f *failover) { f.after(margin - time.Second) }, "", "open", ""},
		{"after the margin", func(f *failover) { f.after(margin) }, "fence, stop n1", "fenced", ""},
		{"not needed elsewhere", func(f *failover) { stopNext(f); f.after(time.Hour) }, "", "open", ""},
		{"no node can fence", func(f *failover) { f.losePool("n2", "n3"); f.after(margin) }, "", "open", cannotFence},
		{"the fence fails", func(f *failover) {
			f.orderErr = problem.New(problem.Unavailable, "", "timeout")
			f.after(margin)
		}, "fence", "open", cannotFence},
		{"the node returns after a failed fence", func(f *failover) {
			f.losePool("n2", "n3")
			f.after(margin)
			stopNext(f)
			f.setNode("n1", ready)
			f.after(writerPoll)
		}, "", "open", ""},
		{"the node is removed while the pool is unreachable", func(f *failover) {
			f.losePool("n2", "n3")
			f.write(func(tx *state.Tx) { tx.DeleteNode("n1") })
			f.after(margin)
		}, "", "open", cannotFence},
		{"the pool has no fence", func(f *failover) {
			for _, id := range []string{"n1", "n2", "n3"} {
				f.setNode(id, func(n *berthv1.Node) { n.StoragePools[0].Fences = false })
			}
			f.after(time.Hour)
		}, "", "open", ""},
		{"renewal", func(f *failover) { f.after(margin); f.after(writerPoll); f.after(fenceRenewal) }, "fence, stop n1, fence", "fenced", ""},
		{"the fenced allocation exits", func(f *failover) {
			f.after(margin)
			f.setNode("n1", ready)
			f.after(writerPoll)
			f.setAlloc(f.writer, exit)
			f.after(writerPoll)
		}, "fence, stop n1, unfence", "removed", ""},
		{"the writer exits", func(f *failover) { f.setNode("n1", ready); f.setAlloc(f.writer, exit); f.after(0) }, "", "removed", ""},
		{"the replacement's node loses the pool", func(f *failover) { f.losePool("n2"); f.after(margin) }, "stop n2, fence, stop n1", "fenced", ""},
		{"an agent has yet to probe the pool", func(f *failover) {
			time.Sleep(margin)
			f.losePool("n2")
			f.setNode("n2", ready)
			f.after(time.Second)
		}, "fence, stop n1", "fenced", ""},
		{"a running task outlasts a failed probe", func(f *failover) {
			stopNext(f)
			f.setNode("n1", ready)
			f.losePool("n1")
			f.setAlloc(f.writer, func(a *berthv1.Alloc) {
				a.Status, a.Tasks = berthv1.Alloc_running, []*berthv1.TaskState{{Task: "t", Phase: berthv1.TaskState_started}}
			})
			f.after(time.Hour)
		}, "", "open", ""},
		{"a task cannot restart without the pool", func(f *failover) {
			stopNext(f)
			f.setNode("n1", ready)
			f.losePool("n1")
			f.setAlloc(f.writer, func(a *berthv1.Alloc) {
				a.Status, a.Tasks = berthv1.Alloc_running, []*berthv1.TaskState{{Task: "t", StartTime: timestamppb.Now()}}
			})
			f.after(probeGrace)
		}, "stop n1", "open", ""},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFailover()
				test.run(f)
				v, writer := volumerules.Find(f.store.View(), "default", "data"), "open"
				if w := volumerules.WriterOf(v, f.writer); w == nil {
					writer = "removed"
				} else if w.GetFenceTime() != nil {
					writer = "fenced"
				}
				reason := v.GetStatusReason()
				if events := strings.Join(f.events, ", "); events != test.events || writer != test.writer ||
					!strings.HasPrefix(reason, test.reason) || (reason == "") != (test.reason == "") {
					t.Errorf("got the events %q, a writer that is %s and the reason %q; want %q, %s and %q", events, writer, reason, test.events, test.writer, test.reason)
				}
			})
		})
	}
}
