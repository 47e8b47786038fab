package controllers

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/lib/panics"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/state"
)

const (
	kindWorkers = 16 // concurrent writes share log syncs
	kindResync  = 10 * time.Minute
)

// Leader is a controller's access to the cluster.
type Leader struct {
	Store   *state.Store
	Propose func(context.Context, *berthv1.LogEntry) (fsm.Result, error)
	Log     *slog.Logger
}

// ForKind reconciles the resources of one kind on the leader. A resource is reconciled when its
// spec changes, when its deletion is requested, when a resource that it refers to changes, and every
// 10 minutes. Both functions must be idempotent.
type ForKind[T proto.Message] struct {
	Kind *resource.Kind[T]
	// Name is one of Kind.Controllers. The first of those owns the status.
	Name string
	// Apply makes the outside world match the spec. status is a copy of the stored status with Ready
	// set and no Reason. It is written if it has changed. After an error or a panic, the resource
	// keeps its previous details and nodes, is not ready, and shows the error.
	Apply func(ctx context.Context, r *berthv1.Resource, spec T, status *berthv1.ResourceStatus) (again time.Duration, err error)
	// Cleanup undoes Apply. Once it succeeds, the controller's finalizer is removed. It may be nil.
	Cleanup func(ctx context.Context, r *berthv1.Resource, spec T) error
}

// Waiting is an error that only sets the status reason. A source must requeue the resource.
type Waiting string

func (w Waiting) Error() string { return string(w) }

// Controller returns the controller for one term. The caller may add sources before running it.
func (k ForKind[T]) Controller(l Leader) *controller.Controller[controller.Key] {
	if !slices.Contains(k.Kind.Controllers, k.Name) {
		panic(fmt.Sprintf("the kind %s does not declare the controller %q", k.Kind.Name, k.Name))
	}
	return &controller.Controller[controller.Key]{
		Name: k.Name, Log: l.Log, Workers: kindWorkers, Resync: kindResync,
		Sources:   []controller.Source[controller.Key]{Resources(l.Store, k.Kind.Name)},
		Reconcile: func(ctx context.Context, key controller.Key) (time.Duration, error) { return k.reconcile(ctx, l, key) },
	}
}

func (k ForKind[T]) reconcile(ctx context.Context, l Leader, key controller.Key) (again time.Duration, err error) {
	r := l.Store.View().Resource(k.Kind.Ref(key.Namespace, key.Name))
	deleting := r.GetDeleteTime() != nil
	if r == nil || deleting && !slices.Contains(r.GetFinalizers(), k.Name) {
		return 0, nil
	}
	status := nextStatus(r, nil)
	panicked := panics.Catch(l.Log, panics.Controller, func() {
		if !deleting {
			again, err = k.Apply(ctx, r, k.Kind.Spec(r), status)
		} else if k.Cleanup != nil {
			err = k.Cleanup(ctx, r, k.Kind.Spec(r))
		}
	}, "controller", k.Name, slog.Any("", key))
	if err = cmp.Or(panicked, err); err != nil {
		if status = nextStatus(r, err); errors.As(err, new(Waiting)) {
			err = nil
		}
	} else if deleting {
		return 0, l.change(ctx, r, &berthv1.ResourceChanged{Change: &berthv1.ResourceChanged_Finalized{Finalized: k.Name}})
	}
	status.NodeIds = slices.Compact(slices.Sorted(slices.Values(status.GetNodeIds())))
	if k.Name != k.Kind.Controllers[0] || ctx.Err() != nil || proto.Equal(status, r.GetStatus()) {
		return again, err
	}
	writeErr := l.change(ctx, r, &berthv1.ResourceChanged{Change: &berthv1.ResourceChanged_Status{Status: status}})
	return again, cmp.Or(err, writeErr)
}

// nextStatus returns a copy of a resource's status for the outcome of a reconciliation.
func nextStatus(r *berthv1.Resource, err error) *berthv1.ResourceStatus {
	status := proto.CloneOf(cmp.Or(r.GetStatus(), &berthv1.ResourceStatus{}))
	status.ObservedGeneration, status.Ready, status.Reason = r.GetGeneration(), err == nil, ""
	if err != nil {
		status.Reason = string([]rune(fmt.Sprintf("%.1000s", err))) // a log entry must be valid UTF-8
	}
	return status
}

// change commits a change unless the resource's spec has changed or the resource is gone. In both
// cases, the resource is already queued again.
func (l Leader) change(ctx context.Context, r *berthv1.Resource, c *berthv1.ResourceChanged) error {
	c.Ref, c.Check, c.CheckRevision = r.Ref(), true, r.GetSpecRevision()
	result, err := Propose(ctx, l.Propose, func(e *berthv1.LogEntry) { e.Fact = &berthv1.LogEntry_ResourceChanged{ResourceChanged: c} })
	if problem.Is(result.Err, problem.Conflict) || problem.Is(result.Err, problem.NotFound) {
		return nil
	}
	return err
}

// Propose commits the log entry that set fills in. If the FSM refuses the entry, Propose returns its error.
func Propose(ctx context.Context, proposer func(context.Context, *berthv1.LogEntry) (fsm.Result, error), set func(*berthv1.LogEntry)) (fsm.Result, error) {
	result, err := proposer(ctx, fsm.NewEntry(time.Now(), set))
	return result, cmp.Or(err, result.Err)
}

// Commit is Propose without the result.
func Commit(ctx context.Context, proposer func(context.Context, *berthv1.LogEntry) (fsm.Result, error), set func(*berthv1.LogEntry)) error {
	_, err := Propose(ctx, proposer, set)
	return err
}

// Resources returns a source of the resources of a kind. It ignores changes of their own status, so
// that a controller does not trigger itself.
func Resources(store *state.Store, kind string) controller.Source[controller.Key] {
	addOwn := func(r *berthv1.Resource, add func(controller.Key)) {
		if r.GetKind() == kind {
			add(controller.Key{Namespace: r.GetNamespace(), Name: r.GetName()})
		}
	}
	return Feed[controller.Key]{
		Store: store, Tables: []state.Table{state.TableResources},
		All: func(view *state.View, add func(controller.Key)) {
			for r := range view.Resources(kind, "") {
				addOwn(r, add)
			}
		},
		Changed: func(c *state.Change, add func(controller.Key)) {
			before, _ := c.Before().(*berthv1.Resource)
			after, _ := c.Item().(*berthv1.Resource)
			r := cmp.Or(after, before)
			if before.GetSpecRevision() != after.GetSpecRevision() || !proto.Equal(before.GetDeleteTime(), after.GetDeleteTime()) {
				addOwn(r, add)
			}
			for user := range store.View().ResourceUsers(r.Ref()) {
				addOwn(user, add)
			}
		},
	}.Run
}
