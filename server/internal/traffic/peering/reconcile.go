package peering

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/lib/wake"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/resourcerules"
)

// The values of PeeringStatus.state, and stateSlow, which is never stored.
const (
	stateWaiting      = "waiting"
	stateExpired      = "expired"
	stateJoining      = "joining"
	stateRefused      = "refused"
	stateConnected    = "connected"
	stateDisconnected = "disconnected"
	stateIncompatible = "incompatible"
	stateEnded        = traffickind.PeeringEnded
	stateUnconfirmed  = traffickind.PeeringUnconfirmed
	stateSlow         = "slow"
)

// reasonConnecting is the reason of a peering that is joining, until an attempt has failed.
const reasonConnecting = "connecting"

// goodbyeTimeout is how long a deletion waits for the peer to acknowledge it.
const goodbyeTimeout = 3 * time.Second

// record is a peering's status while it is being changed.
type record struct {
	*berthv1.PeeringStatus
	reason string
}

func established(s *berthv1.PeeringStatus) bool { return s.GetEstablishTime() != nil }

// final reports whether only a new token can revive a peering.
func final(s *berthv1.PeeringStatus) bool {
	return s.GetState() == stateEnded || s.GetState() == stateRefused
}

// listens reports whether the peer may connect to this cluster.
func listens(s *berthv1.PeeringStatus) bool {
	return !s.GetDials() && len(s.GetTokenHash())+len(s.GetPeerKey()) > 0 && s.GetState() != stateUnconfirmed
}

// finish puts a record in a final state.
func (r *record) finish(state, reason string) {
	r.PeeringStatus, r.reason = &berthv1.PeeringStatus{State: state}, reason
}

func (t *term) reconcile(ctx context.Context, key controller.Key) (again time.Duration, err error) {
	region := key.Name
	defer t.publisher.Add(struct{}{})
	r := t.peering(region)
	if r == nil || r.GetDeleteTime() != nil {
		return 0, t.remove(ctx, region)
	}
	s := traffickind.PeeringStatus(r)
	switch {
	case final(s):
		err = t.discard(ctx, region)
	case s.GetState() == stateUnconfirmed:
		t.disconnect(region)
	case s.GetDials():
		t.startDialer(region)
	case listens(s):
		if _, err = t.listen(); err != nil {
			t.withPeer(region, func(p *peer) { p.failure = &failure{reason: err.Error()} })
		}
		if again = time.Until(s.GetTokenExpireTime().AsTime()); established(s) {
			again = t.timing.timeout // until then, a new leader expects the peer to reconnect
		}
	}
	return again, cmp.Or(t.update(ctx, region, nil), err)
}

// remove ends a peering that is being deleted.
func (t *term) remove(ctx context.Context, region string) error {
	var l *link
	t.withPeer(region, func(p *peer) { l = p.link })
	if l != nil {
		wake.Signal(l.goodbye)
		delay.Sleep(l.ctx, goodbyeTimeout)
	}
	if err := t.discard(ctx, region); err != nil {
		return err
	}
	if r := t.peering(region); r.GetDeleteTime() != nil {
		return t.change(ctx, &berthv1.ResourceChanged{Ref: r.Ref(), Change: &berthv1.ResourceChanged_Finalized{Finalized: traffickind.Peering.Name}})
	}
	return nil
}

// discard deletes the link, the key and the imports of a peering that has ended.
func (t *term) discard(ctx context.Context, region string) error {
	return t.exclusively(ctx, func() error {
		if r := t.peering(region); r != nil && r.GetDeleteTime() == nil && !final(traffickind.PeeringStatus(r)) {
			return nil // a new token has replaced it
		}
		t.disconnect(region)
		return errors.Join(t.storeImports(ctx, region, &berthv1.LinkServices{Complete: true}), t.deleteKey(ctx, region))
	})
}

func (m *Manager) exclusively(ctx context.Context, f func() error) error {
	if err := m.writing.Acquire(ctx, 1); err != nil {
		return err
	}
	defer m.writing.Release(1)
	return f()
}

// update applies edit, which may be nil, to a peering's status, derives its state, and stores any change.
func (t *term) update(ctx context.Context, region string, edit func(*record) error) error {
	return t.exclusively(ctx, func() error {
		r := t.peering(region)
		if r == nil || r.GetDeleteTime() != nil {
			if edit == nil {
				return nil
			}
			return resourcerules.NotFound(traffickind.Peering.Ref("", region))
		}
		rec := &record{traffickind.PeeringStatus(r), r.GetStatus().GetReason()}
		if edit != nil {
			if err := edit(rec); err != nil {
				return err
			}
		}
		if !final(rec.PeeringStatus) && rec.GetState() != stateUnconfirmed {
			t.withPeer(region, func(p *peer) { rec.State, rec.reason = t.derive(rec, p) })
		}
		status := &berthv1.ResourceStatus{
			ObservedGeneration: r.GetGeneration(), Ready: rec.GetState() == stateConnected, Reason: rec.reason, Details: resource.Encode(rec.PeeringStatus),
		}
		if proto.Equal(status, r.GetStatus()) {
			return nil
		}
		if before := traffickind.PeeringStatus(r).GetState(); before != rec.GetState() {
			t.cfg.Log.Info("a peering has changed its state", "peer", region, "state", rec.GetState(), "reason", rec.reason)
		}
		return t.change(ctx, &berthv1.ResourceChanged{Ref: r.Ref(), Change: &berthv1.ResourceChanged_Status{Status: status}})
	})
}

// derive returns the state of a peering that has not ended, and its reason.
func (t *term) derive(r *record, p *peer) (state, reason string) {
	expiry := r.GetTokenExpireTime().AsTime()
	switch f := p.failure; {
	case p.link != nil && p.link.synced:
		return stateConnected, ""
	case !r.GetDials() && !listens(r.PeeringStatus):
		return stateWaiting, fmt.Sprintf("no token exists; run berth peer token %s here, or berth peer join with a token from that cluster", p.region)
	case !r.GetDials() && !established(r.PeeringStatus) && time.Now().After(expiry):
		return stateExpired, fmt.Sprintf("the token expired at %s; create another with berth peer token %s", expiry.Format(time.RFC3339), p.region)
	case f != nil && f.state == stateIncompatible:
		return stateIncompatible, f.reason
	case !r.GetDials() && !established(r.PeeringStatus):
		return stateWaiting, cmp.Or(f.text(), fmt.Sprintf("the token has not been used; run berth peer join in region %s", p.region))
	case r.GetInfo() == nil:
		return stateJoining, cmp.Or(f.text(), reasonConnecting)
	case f == nil && time.Since(p.since) < t.timing.timeout:
		return r.GetState(), r.reason // this server has just become the leader
	default:
		return stateDisconnected, cmp.Or(f.text(), "the peer has not connected")
	}
}

func (m *Manager) change(ctx context.Context, c *berthv1.ResourceChanged) error {
	return controllers.Commit(ctx, m.cfg.Propose, func(e *berthv1.LogEntry) { e.Fact = &berthv1.LogEntry_ResourceChanged{ResourceChanged: c} })
}
