package replay

import (
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/workload/simulator"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/history/recorder"
)

type settings = berthv1.SchedulingTrace_Settings

func newSettingsStore() *state.Store {
	const changesKept = 16 // nothing reads them
	return state.NewSized(changesKept)
}

// advance moves the clock to a record's time.
func (w *workload) advance(t int64) {
	if w.now = max(w.now, t); w.now > w.since && w.changes == nil {
		all := recorder.SettingsOf(w.settings.View())
		for _, n := range all.GetNodes() { // they are copies
			if down, ok := w.outages.downSince(recorder.HashNode(n.GetId())); ok {
				n.StatusTime = timestamppb.New(timeOf(down))
			}
		}
		w.changes = []simulator.Change{{Time: timeOf(w.since), Put: all}}
	}
}

// applySettings follows a change. Either set may be nil.
func (w *workload) applySettings(put, deleted *settings) {
	if put == nil && deleted == nil {
		return
	}
	update(w.settings, put, deleted)
	each(put.GetNodes(), w.followOutage)
	if len(put.GetResources())+len(deleted.GetResources()) > 0 || put.GetScheduler() != nil {
		w.view = w.settings.View()
	}
	if w.changes != nil {
		w.changes = append(w.changes, simulator.Change{Time: timeOf(w.now), Put: put, Deleted: deleted})
	}
}

func update(store *state.Store, put, deleted *settings) {
	store.Update(store.Revision()+1, timeOf(0), func(tx *state.Tx) {
		for _, n := range deleted.GetNodes() {
			tx.DeleteNode(n.GetId())
		}
		for _, ns := range deleted.GetNamespaces() {
			tx.DeleteNamespace(ns.GetName())
		}
		for _, r := range deleted.GetReservations() {
			tx.DeleteReservation(r.GetName())
		}
		each(deleted.GetResources(), tx.DeleteResource)
		each(put.GetNodes(), tx.PutNode)
		each(put.GetNamespaces(), tx.PutNamespace)
		each(put.GetReservations(), tx.PutReservation)
		each(put.GetResources(), tx.PutResource)
		if put.GetScheduler() != nil {
			tx.PutSchedulerConfig(put.GetScheduler())
		}
	})
}

func each[T any](items []T, do func(T)) {
	for _, item := range items {
		do(item)
	}
}

// differences returns the change from the settings of a view to a complete set.
func differences(view *state.View, all *settings) (put, deleted *settings) {
	old := recorder.SettingsOf(view)
	put, deleted = &settings{Scheduler: all.GetScheduler()}, &settings{}
	put.Nodes, deleted.Nodes = diff(old.GetNodes(), all.GetNodes(), (*berthv1.Node).GetId)
	put.Namespaces, deleted.Namespaces = diff(old.GetNamespaces(), all.GetNamespaces(), (*berthv1.Namespace).GetName)
	put.Reservations, deleted.Reservations = diff(old.GetReservations(), all.GetReservations(), (*berthv1.Reservation).GetName)
	put.Resources, deleted.Resources = diff(old.GetResources(), all.GetResources(), func(r *berthv1.Resource) string {
		return r.GetKind() + "/" + r.GetNamespace() + "/" + r.GetName()
	})
	return put, deleted
}

// diff returns the items of next that are new or differ, and those of old that next lacks.
func diff[M proto.Message](old, next []M, key func(M) string) (put, deleted []M) {
	left := make(map[string]M, len(old))
	for _, item := range old {
		left[key(item)] = item
	}
	for _, item := range next {
		if before, ok := left[key(item)]; !ok || !proto.Equal(before, item) {
			put = append(put, item)
		}
		delete(left, key(item))
	}
	return put, slices.DeleteFunc(old, func(item M) bool {
		_, gone := left[key(item)]
		return !gone
	})
}
