package metal

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/lib/panics"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/state"
)

const (
	monitorInterval = time.Second // detects expired leases and lost hosts
	resyncInterval  = 10 * time.Minute
	maxBackoff      = 5 * time.Second
	maxInFlight     = 32 // concurrent changes, which share log syncs
)

// machineKey identifies a machine.
type machineKey struct{ id, name string }

// monitorKey stands for the conductors and the hosts.
var monitorKey = machineKey{}

// LogValue implements slog.LogValuer.
func (k machineKey) LogValue() slog.Value { return slog.GroupValue(slog.String("machine", k.name)) }

// term reconciles machines during one term of leadership. A machine is reconciled when it, its node,
// its allocations or the set of conductors changes, when a health deadline passes, and every
// monitorInterval while its host is lost.
type term struct {
	*Controller
	queue *controller.Controller[machineKey]
	since time.Time
	hosts atomic.Pointer[hosts] // the latest survey
	// surveyed holds the revisions of the tables that the survey reflects. Only monitor uses it.
	surveyed [3]uint64
}

// Run reconciles the machines until ctx is cancelled. It runs once per term of leadership.
func (c *Controller) Run(ctx context.Context) {
	c.leases.reset()
	defer c.leases.reset()
	t := &term{Controller: c, since: time.Now()}
	t.hosts.Store(&hosts{})
	t.queue = &controller.Controller[machineKey]{
		Name: "machines", Log: c.cfg.Log, Panics: panics.Machines, Workers: maxInFlight, MaxBackoff: maxBackoff, Resync: resyncInterval,
		Reconcile: t.reconcile, Sources: []controller.Source[machineKey]{t.followState, t.followConductors},
	}
	t.queue.Run(ctx)
}

// followState adds the machines that changes affect. Without machines, it ignores allocations.
func (t *term) followState(ctx context.Context, add func(machineKey)) {
	for store, found := t.cfg.Store, false; !found && ctx.Err() == nil; {
		watch := store.Watch(state.Topic{Table: state.TableMachines})
		if found = store.View().HasMachines(); !found {
			select {
			case <-watch.C:
			case <-ctx.Done():
			}
		}
		watch.Close()
	}
	keys := map[string]machineKey{} // by ID, which a machine shares with its node
	controllers.Feed[machineKey]{
		Store: t.cfg.Store, Tables: []state.Table{state.TableMachines, state.TableNodes, state.TableAllocs},
		All: func(view *state.View, add func(machineKey)) {
			clear(keys)
			addAll(view, func(k machineKey) { keys[k.id] = k; add(k) })
		},
		Changed: func(c *state.Change, add func(machineKey)) {
			var id string
			switch before, after := c.Allocs(); {
			case after.Exists():
				id = after.NodeID()
			case before.Exists():
				id = before.NodeID()
			default:
				id = c.Key()
			}
			if c.Table == state.TableMachines && c.Kind == state.Created {
				keys[id] = machineKey{id, c.Item().(*berthv1.Machine).GetName()}
				add(monitorKey)
			} else if c.Table == state.TableMachines && c.Kind == state.Deleted {
				delete(keys, id)
			}
			if key, ok := keys[id]; ok {
				add(key)
			}
		},
	}.Run(ctx, add)
}

// followConductors adds every machine when a conductor appears or its lease ends.
func (t *term) followConductors(ctx context.Context, add func(machineKey)) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.wake:
			addAll(t.cfg.Store.View(), add)
		}
	}
}

func addAll(view *state.View, add func(machineKey)) {
	add(monitorKey)
	for m := range view.Machines("") {
		add(machineKey{m.GetId(), m.GetName()})
	}
}

func (t *term) reconcile(ctx context.Context, key machineKey) (time.Duration, error) {
	if key == monitorKey {
		return t.monitor(), nil
	}
	start, hosts := time.Now(), t.hosts.Load()
	// A host that was lost after the survey waits for the next one, which counts all lost hosts.
	suspect := hosts.suspects[key]
	m, err := t.update(ctx, key.id, func(ch *change) error {
		if suspect {
			risk := func() string { return t.quorumRisk(ctx, ch) }
			ch.withdrawRepair(risk)
			ch.fence(hosts, risk)
		}
		return nil
	})
	if problem.Is(err, problem.NotFound) || err == nil && m == nil {
		return 0, nil
	}
	if err == nil && suspect {
		err = t.releaseHost(ctx, m, hosts)
	}
	return (&change{view: t.cfg.Store.View(), now: start, m: m}).untilHealthDue(), err
}

// monitor expires leases, and queues the machines that may need fencing. It reads all machines only
// after a change.
func (t *term) monitor() (again time.Duration) {
	view := t.cfg.Store.View()
	if t.leases.expire(view, time.Now()) {
		t.trigger()
	}
	var revisions [3]uint64
	for i, table := range []state.Table{state.TableMachines, state.TableNodes, state.TableFencing} {
		revisions[i] = view.Revised(state.Topic{Table: table})
	}
	if revisions != t.surveyed {
		t.hosts.Store(surveyHosts(view, t.since))
		t.surveyed = revisions
	}
	for key := range t.hosts.Load().suspects {
		t.queue.Add(key)
	}
	if !view.HasMachines() {
		return 0
	}
	return monitorInterval
}
