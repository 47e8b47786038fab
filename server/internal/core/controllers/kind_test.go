package controllers

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/core/resource/resourcetest"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/state"
)

const history = 64

// fixture runs the widget controller on a real FSM. A widget's options are its node IDs.
type fixture struct {
	t       *testing.T
	store   *state.Store
	fsm     *fsm.FSM
	applied atomic.Int64
	broken  atomic.Bool

	mu    sync.Mutex
	index uint64
}

func inBubble(t *testing.T, test func(*fixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{t: t, store: state.NewSized(history)}
		f.fsm = fsm.New(f.store, func(err error) { t.Error(err) })
		f.write(&berthv1.LogEntry{Fact: &berthv1.LogEntry_ClusterCreated{ClusterCreated: &berthv1.ClusterCreated{ClusterId: "c"}}})
		f.write(&berthv1.LogEntry{Fact: &berthv1.LogEntry_FeatureLevelRaised{FeatureLevelRaised: &berthv1.FeatureLevelRaised{Level: 3}}})
		widgets := ForKind[*berthv1.NetworkDNS]{Kind: resourcetest.Widget, Name: resourcetest.Controller, Apply: f.apply, Cleanup: f.cleanup}
		go widgets.Controller(Leader{Store: f.store, Propose: f.propose, Log: slog.New(slog.DiscardHandler)}).Run(t.Context())
		synctest.Wait()
		test(f)
	})
}

func (f *fixture) apply(_ context.Context, _ *berthv1.Resource, spec *berthv1.NetworkDNS, status *berthv1.ResourceStatus) (time.Duration, error) {
	f.applied.Add(1)
	status.NodeIds = spec.GetOptions()
	if slices.Contains(spec.GetOptions(), "panic") {
		panic("bug")
	}
	return 0, f.cleanup(context.Background(), nil, nil)
}

func (f *fixture) cleanup(context.Context, *berthv1.Resource, *berthv1.NetworkDNS) error {
	if f.broken.Load() {
		return errors.New("the engine is down")
	}
	return nil
}

func (f *fixture) propose(_ context.Context, e *berthv1.LogEntry) (fsm.Result, error) {
	data, err := fsm.Encode(e)
	if err != nil {
		return fsm.Result{}, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.index++
	return f.fsm.Apply(&raft.Log{Index: f.index, Data: data}).(fsm.Result), nil
}

func (f *fixture) write(e *berthv1.LogEntry) {
	f.t.Helper()
	if r, err := f.propose(f.t.Context(), fsm.NewEntry(time.Now(), func(n *berthv1.LogEntry) { n.Fact = e.GetFact() })); err != nil || r.Err != nil {
		f.t.Fatal(err, r.Err)
	}
	synctest.Wait()
}

func ref(name string) *berthv1.ResourceRef { return resourcetest.Widget.Ref("default", name) }

func (f *fixture) set(name, nodes string, refs ...*berthv1.ResourceRef) {
	f.write(&berthv1.LogEntry{Fact: &berthv1.LogEntry_ResourceChanged{ResourceChanged: &berthv1.ResourceChanged{
		Ref: ref(name), Change: &berthv1.ResourceChanged_Set{Set: &berthv1.ResourceSpecSet{
			Spec: resource.Encode(&berthv1.NetworkDNS{Options: strings.Fields(nodes)}), Finalizers: resourcetest.Widget.Controllers, References: refs,
		}},
	}}})
}

func (f *fixture) want(name, want string) {
	f.t.Helper()
	s := f.store.View().Resource(ref(name)).GetStatus()
	if got := fmt.Sprintf("%d %t %v %s", s.GetObservedGeneration(), s.GetReady(), s.GetNodeIds(), s.GetReason()); !strings.HasPrefix(got, want) {
		f.t.Fatalf("status of %s: %s, want %s", name, got, want)
	}
}

func (f *fixture) wantApplied(want int64) {
	f.t.Helper()
	synctest.Wait()
	if got := f.applied.Swap(0); got != want {
		f.t.Fatalf("%d calls of Apply, want %d", got, want)
	}
}

func TestStatusAndFinalizer(t *testing.T) {
	inBubble(t, func(f *fixture) {
		f.set("a", "n2 n1 n2")
		f.want("a", "1 true [n1 n2]")
		revision := f.store.Revision()
		time.Sleep(kindResync + time.Second)
		if f.wantApplied(2); f.store.Revision() != revision {
			f.t.Error("a resync wrote an unchanged status")
		}

		f.broken.Store(true)
		f.set("a", "n3")
		f.want("a", "2 false [n1 n2] the engine is down")
		f.broken.Store(false)
		time.Sleep(time.Second)
		synctest.Wait()
		f.want("a", "2 true [n3]")

		f.set("b", "panic")
		f.want("b", "1 false [] internal error: bug")

		f.broken.Store(true)
		f.write(&berthv1.LogEntry{Fact: &berthv1.LogEntry_ResourceChanged{ResourceChanged: &berthv1.ResourceChanged{
			Ref: ref("a"), Change: &berthv1.ResourceChanged_Delete{Delete: true},
		}}})
		f.want("a", "2 false [n3] the engine is down")
		f.broken.Store(false)
		time.Sleep(time.Second)
		synctest.Wait()
		if r := f.store.View().Resource(ref("a")); r != nil {
			f.t.Errorf("the resource remains after its cleanup: %v", r)
		}
	})
}

func TestOnlyAffectedResourcesAreReconciled(t *testing.T) {
	inBubble(t, func(f *fixture) {
		for i := range 200 {
			f.set(fmt.Sprint("w", i), "")
		}
		f.set("user", "", ref("w7"))
		f.wantApplied(201)
		for i := range 2 * history { // other tables overrun the history
			f.write(&berthv1.LogEntry{Fact: &berthv1.LogEntry_JobRegistered{JobRegistered: &berthv1.JobRegistered{
				Job: &berthv1.Job{Namespace: "default", Name: fmt.Sprint("j", i), Version: 1},
			}}})
		}
		f.set("w1", "n1")
		f.wantApplied(1)
		f.set("w7", "n1")
		if n := f.applied.Swap(0); n < 2 || n > 3 { // the user runs for the spec and the status, or once for both
			f.t.Errorf("%d calls of Apply for a resource and its user", n)
		}

		var snapshot strings.Builder
		if err := f.store.View().Write(&snapshot); err != nil {
			f.t.Fatal(err)
		}
		restored, err := state.Read(strings.NewReader(snapshot.String()))
		if err != nil {
			f.t.Fatal(err)
		}
		f.store.Replace(restored)
		f.wantApplied(201)
	})
}
