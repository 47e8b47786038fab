package northbound

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/lib/panics"
)

const (
	// maxPorts is the number of ports in one transaction.
	maxPorts      = 1000
	retryInterval = 2 * time.Second
)

// projector is the only writer of the database. Its loop has one key, so that concurrent changes
// share a transaction.
type projector struct {
	Config
	loop *controller.Controller[struct{}]
	// kinds write the statuses and remove the finalizers.
	kinds map[string]*controller.Controller[controller.Key]

	// Only the loop uses these.
	world   *world
	db      *database
	offline error
	dirty   map[owner]bool
	failed  map[owner]time.Time // when to retry

	mu        sync.Mutex
	pending   pending
	outcomes  map[owner]*outcome
	published chan struct{} // closed and replaced when outcomes change
}

func (p *projector) reconcile(ctx context.Context, _ struct{}) (again time.Duration, err error) {
	n, completed := p.takePending(), false
	defer func() {
		if !completed { // a panic has lost changes
			p.mu.Lock()
			defer p.mu.Unlock()
			p.pending.everything = true
		}
	}()
	p.apply(n)
	if n.db != p.db || (n.offline == nil) != (p.offline == nil) {
		p.markAll()
	} else if n.offline != nil && n.offline.Error() != p.offline.Error() {
		p.markExternal()
		for _, s := range p.world.spaces {
			p.markKind(s, "")
		}
	}
	p.db, p.offline = n.db, n.offline
	for o, due := range p.failed {
		if !time.Now().Before(due) {
			p.dirty[o] = true
		}
	}
	if p.db != nil || p.offline != nil {
		err = p.flush(ctx)
	}
	completed = true
	if failingOwners.Set(float64(len(p.failed))); len(p.failed) > 0 {
		again = retryInterval
	}
	return again, err
}

// flush writes the dirty resources and a batch of ports.
func (p *projector) flush(ctx context.Context) error {
	p.assignAddresses()
	p.markDependents()
	var owners, ports []owner
	for o := range p.dirty {
		if o.kind != kindPort {
			owners = append(owners, o)
		} else if len(ports) < maxPorts || p.db == nil {
			ports = append(ports, o)
		}
	}
	b := &batch{projector: p, projections: map[owner]*projection{}, errors: map[owner]error{}}
	if owners = append(owners, ports...); p.db != nil {
		if err := b.write(ctx, owners); err != nil {
			p.db.client.Disconnect() // the transaction's outcome is unknown
			return err
		}
		ownedRows.Set(float64(p.db.index.len()))
	}
	for _, o := range owners {
		delete(p.dirty, o)
		if _, known := p.failed[o]; b.errors[o] == nil {
			delete(p.failed, o)
		} else if p.failed[o] = time.Now().Add(retryInterval); !known {
			p.Log.Warn("cannot write to OVN's northbound database; retrying", "owner", o.String(), "error", b.errors[o])
		}
	}
	p.publish(b, owners)
	if len(p.dirty) > 0 {
		p.loop.Add(struct{}{})
	} else {
		p.dirty = map[owner]bool{} // iterating over a map costs its largest size
	}
	return nil
}

// assignAddresses updates the external addresses of the dirty owners. Those that wait for an
// address follow if one was released.
func (p *projector) assignAddresses() {
	w := p.world
	assign := func(owners map[owner]bool) (released bool) {
		var claims []*claim
		for o := range owners {
			if o.kind == kindNetwork || o.kind == kindRouter || o.kind == kindFloating || o.kind == kindVPN {
				claims, p.dirty[o] = append(claims, cmp.Or(w.space(o.namespace).claims[o], &claim{owner: o})), true
			}
		}
		// Fixed addresses go first, and then the oldest resources.
		rank := func(c *claim) uint64 {
			if len(c.fixed) > 0 {
				return 0
			}
			return w.space(c.owner.namespace).resources[c.owner].GetCreateRevision()
		}
		slices.SortFunc(claims, func(a, b *claim) int { return cmp.Compare(rank(a), rank(b)) })
		for _, c := range claims {
			released = w.ledger.assign(w.space(c.owner.namespace), c) || released
		}
		return released
	}
	held := len(w.ledger.holders)
	released := assign(p.dirty)
	if released {
		assign(maps.Clone(w.ledger.waiting))
	}
	if released || held != len(w.ledger.holders) { // their statuses count the addresses
		p.markExternal()
	}
	heldAddresses.Set(float64(len(w.ledger.holders)))
	waitingClaims.Set(float64(len(w.ledger.waiting)))
}

// batch is one round of writes.
type batch struct {
	*projector
	projections map[owner]*projection
	errors      map[owner]error
}

func (b *batch) project(o owner) (*projection, error) {
	if b.projections[o] != nil {
		return b.projections[o], nil
	}
	err := panics.Catch(b.Log, panics.Controller, func() { b.projections[o] = b.world.project(o) }, "owner", o.String())
	return b.projections[o], err
}

// write commits the rows of some owners. If that fails, it bisects them, so that one owner cannot
// block the others. It returns only errors of the connection.
func (b *batch) write(ctx context.Context, owners []owner) error {
	ops, err := b.db.diff(owners, b.project)
	if err == nil {
		if err = b.db.transact(ctx, ops); !errors.Is(err, errRefused) {
			return err
		}
	}
	if len(owners) == 1 {
		b.errors[owners[0]] = err
		return nil
	}
	if err := b.write(ctx, owners[:len(owners)/2]); err != nil {
		return err
	}
	return b.write(ctx, owners[len(owners)/2:])
}
