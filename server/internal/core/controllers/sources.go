// Package controllers connects the runtime in internal/lib/controller to the replicated state. It
// provides sources of keys, and the controller of a kind of resource. The work of a source depends
// on the number of changes, not on the size of a table.
package controllers

import (
	"context"
	"slices"

	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/server/internal/core/state"
)

// changeBatch is the number of changes that are read under one lock.
const changeBatch = 1024

// OnChange returns the source of a controller with a single key, which is added when a table changes.
func OnChange(store *state.Store, table state.Table) controller.Source[struct{}] {
	return func(ctx context.Context, add func(struct{})) {
		for ctx.Err() == nil {
			watch := store.Watch(state.Topic{Table: table})
			add(struct{}{})
			select {
			case <-ctx.Done():
			case <-watch.C:
			}
			watch.Close()
		}
	}
}

// Feed maps changes of the state to keys. Its method Run is a controller.Source.
type Feed[K comparable] struct {
	Store *state.Store
	// Tables selects the changes. state.TableSchedules selects those of scheduled jobs, and possibly
	// of other jobs.
	Tables []state.Table
	// All adds every key. It is called first, and whenever changes were missed, as after a restore.
	All func(view *state.View, add func(K))
	// Changed adds the keys that a change affects.
	Changed func(c *state.Change, add func(K))
}

// Run adds keys until ctx is cancelled.
func (f Feed[K]) Run(ctx context.Context, add func(K)) {
	var topics []state.Topic
	for _, table := range f.Tables {
		topics = append(topics, state.Topic{Table: table})
	}
	var seen uint64
	for first := true; ctx.Err() == nil; first = false {
		watch := f.Store.Watch(topics...)
		func() {
			defer watch.Close()
			if first || !f.catchUp(&seen, add) {
				view := f.Store.View()
				seen = view.Revision()
				f.All(view, add)
			}
			select {
			case <-ctx.Done():
			case <-watch.C:
				// Skip the changes of other tables, which may have overrun the history.
				seen = max(seen, watch.QuietUntil())
			}
		}()
	}
}

// catchUp passes on the changes after a revision and advances it. It returns false if some are lost.
func (f Feed[K]) catchUp(seen *uint64, add func(K)) bool {
	var batch []state.Change
	for {
		before := *seen
		batch = batch[:0]
		ok := f.Store.EachChange(before, changeBatch, func(c *state.Change) {
			if *seen = c.Revision; f.selects(c.Table) {
				batch = append(batch, *c)
			}
		})
		if !ok || *seen == before {
			return ok
		}
		for i := range batch {
			f.Changed(&batch[i], add)
		}
	}
}

func (f Feed[K]) selects(table state.Table) bool {
	return slices.Contains(f.Tables, table) || table == state.TableJobs && slices.Contains(f.Tables, state.TableSchedules)
}

// FeedOf returns a Feed whose keys are the resources of a kind. It follows the tables only once such
// a resource exists, so that a cluster without one does not pay for busy tables.
func FeedOf(store *state.Store, kind string, tables []state.Table, changed func(*state.Change, func(controller.Key))) controller.Source[controller.Key] {
	all := func(view *state.View, add func(controller.Key)) {
		for r := range view.Resources(kind, "") {
			add(controller.Key{Namespace: r.GetNamespace(), Name: r.GetName()})
		}
	}
	return func(ctx context.Context, add func(controller.Key)) {
		waiting, found := context.WithCancel(ctx)
		defer found()
		Resources(store, kind)(waiting, func(controller.Key) { found() })
		Feed[controller.Key]{Store: store, Tables: tables, All: all, Changed: changed}.Run(ctx, add)
	}
}
