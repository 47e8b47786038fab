package power

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/fleet/fleetkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/state"
)

// recordKind is the kind under which the resource table stores a pool's record. It is not a declared kind, so
// ResourceService can neither read nor forge it. The record is written before the pool first holds a node.
const recordKind = "node_pool_power"

const (
	maxEvents = 64
	// retryAfter is how long a host or a machine is left alone after a failure.
	retryAfter = time.Hour
)

// The values of PoolPowerFailure.step.
const (
	stepDrain    = "drain"
	stepPowerOff = "power-off"
	stepJoin     = "join"
)

// record is a private copy of a pool's record.
type record struct {
	*berthv1.PoolPowerRecord
	ref      *berthv1.ResourceRef
	revision uint64 // 0 if it is not stored
}

func loadRecord(view *state.View, pool string) *record {
	rec := &record{PoolPowerRecord: &berthv1.PoolPowerRecord{}, ref: &berthv1.ResourceRef{Kind: recordKind, Name: pool}}
	if r := view.Resource(rec.ref); r != nil {
		resource.DecodeStored(r.GetSpec(), rec.PoolPowerRecord)
		rec.revision = r.GetSpecRevision()
	}
	return rec
}

// managedPools returns the pools that have a policy, or still have a record, by name.
func managedPools(view *state.View) (names []string) {
	for r := range view.Resources(fleetkind.NodePool.Name, "") {
		if _, policy := policyOf(view, r.GetName()); policy != nil {
			names = append(names, r.GetName())
		}
	}
	for r := range view.Resources(recordKind, "") {
		names = append(names, r.GetName())
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// save stores the record. The error is a Conflict if the stored one has changed.
func (rec *record) save(ctx context.Context, l controllers.Leader) error {
	set := &berthv1.ResourceSpecSet{Spec: resource.Encode(rec.PoolPowerRecord)}
	err := rec.commit(ctx, l, &berthv1.ResourceChanged{Change: &berthv1.ResourceChanged_Set{Set: set}})
	if stored := l.Store.View().Resource(rec.ref); err == nil && proto.Equal(stored.GetSpec(), set.GetSpec()) {
		rec.revision = stored.GetSpecRevision()
	}
	return err
}

func (rec *record) delete(ctx context.Context, l controllers.Leader) error {
	return rec.commit(ctx, l, &berthv1.ResourceChanged{Change: &berthv1.ResourceChanged_Delete{Delete: true}})
}

func (rec *record) commit(ctx context.Context, l controllers.Leader, c *berthv1.ResourceChanged) error {
	c.Ref, c.Check, c.CheckRevision = rec.ref, true, rec.revision
	return controllers.Commit(ctx, l.Propose, func(e *berthv1.LogEntry) { e.Fact = &berthv1.LogEntry_ResourceChanged{ResourceChanged: c} })
}

// clip shortens a reason and makes it valid UTF-8, as a log entry requires.
func clip(reason string) string { return string([]rune(fmt.Sprintf("%.256s", reason))) }

func (rec *record) addEvent(now time.Time, host, action, reason string) *berthv1.PoolPowerEvent {
	e := &berthv1.PoolPowerEvent{Time: timestamppb.New(now), Host: host, Action: action, Reason: clip(reason)}
	rec.Events = append(rec.Events[max(0, len(rec.GetEvents())-maxEvents+1):], e)
	return e
}

// addFailure leaves a host or a machine alone. After a failed power-off, that lasts until an operator intervenes,
// because the BMC may belong to another host.
func (rec *record) addFailure(now time.Time, id, name, step, reason string) {
	f := &berthv1.PoolPowerFailure{Id: id, Name: name, Step: step, Reason: clip(reason), Time: timestamppb.New(now)}
	if step != stepPowerOff {
		f.RetryTime = timestamppb.New(now.Add(retryAfter))
	}
	rec.Failures = slices.DeleteFunc(rec.Failures, func(old *berthv1.PoolPowerFailure) bool { return old.GetId() == id || !lasts(old, now) })
	rec.Failures = append(rec.Failures, f)
}

func lasts(f *berthv1.PoolPowerFailure, now time.Time) bool {
	return f.GetRetryTime() == nil || now.Before(f.GetRetryTime().AsTime())
}

// failure returns the current failure of a node or a machine, or nil.
func (rec *record) failure(id string, now time.Time) *berthv1.PoolPowerFailure {
	for _, f := range rec.GetFailures() {
		if f.GetId() == id && lasts(f, now) {
			return f
		}
	}
	return nil
}

// loanOf returns the loan of a borrowed host, or nil.
func (rec *record) loanOf(n *berthv1.Node) *berthv1.MachineLoan {
	for _, loan := range rec.GetLoans() {
		if loan.GetId() == n.GetMeta()[fleetkind.LoanMeta] && loan.GetMachineName() == n.GetName() {
			return loan
		}
	}
	return nil
}

// endSleep adds a host's sleep to the totals, once, and reports whether the record has changed.
func (rec *record) endSleep(n *berthv1.Node, now time.Time, reason string) bool {
	p := n.GetHold().GetPower()
	if p.GetOffTime() == nil || rec.counted(n) {
		return false
	}
	rec.Energy = cmp.Or(rec.GetEnergy(), &berthv1.PoolEnergy{})
	addSleep(rec.GetEnergy(), p, now)
	rec.addEvent(now, n.GetName(), "wake", reason).OffTime = p.GetOffTime()
	return true
}

// counted reports whether the totals include a host's current sleep.
func (rec *record) counted(n *berthv1.Node) bool {
	return slices.ContainsFunc(rec.GetEvents(), func(e *berthv1.PoolPowerEvent) bool {
		return e.GetHost() == n.GetName() && proto.Equal(e.GetOffTime(), n.GetHold().GetPower().GetOffTime())
	})
}

// savedWatts returns the power that a host saves while it is off, or nil if that is unknown. A BMC that measures only
// while the host is on counts as 0 while it is off.
func savedWatts(p *berthv1.HostPower) *float64 {
	if p.GetIdleWatts() <= 0 {
		return nil
	}
	return new(max(0, p.GetIdleWatts()-p.GetOffWatts()))
}

func addSleep(total *berthv1.PoolEnergy, p *berthv1.HostPower, until time.Time) {
	hours := max(0, until.Sub(p.GetOffTime().AsTime()).Hours())
	if watts := savedWatts(p); watts != nil {
		total.SavedWattHours, total.MeasuredHours = total.GetSavedWattHours()+*watts*hours, total.GetMeasuredHours()+hours
	} else {
		total.UnmeasuredHours += hours
	}
}
