package replication

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/lib/invisible"
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/internal/vm/vmkind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

const (
	// idlePoll is how often a site asks for the other's state.
	idlePoll = time.Minute
	// retryDelay follows a step that has failed, and waitDelay one that waits for a change.
	retryDelay, waitDelay = 10 * time.Second, time.Second
	// stepTimeout limits a step. The first round of a clone copies its parent.
	stepTimeout = 24 * time.Hour
)

// unit is a replication at this site. Only the holder of its lock may change it.
type unit struct {
	*Service
	r      *berthv1.Resource
	spec   *berthv1.Replication
	status *berthv1.ReplicationStatus
	// peerLevel is the peer's feature level, or 0 until it has answered an offer.
	peerLevel uint32
}

// load returns a replication, or nil.
func (s *Service) load(key controller.Key) *unit {
	r := s.Store.View().Resource(storagekind.Replication.Ref(key.Namespace, key.Name))
	if r == nil {
		return nil
	}
	return &unit{Service: s, r: r, spec: storagekind.Replication.Spec(r), status: storagekind.ReplicationStatus(r)}
}

func (u *unit) key() *berthv1.ReplicationKey {
	return &berthv1.ReplicationKey{Namespace: u.r.GetNamespace(), Name: u.r.GetName(), Id: u.status.GetId(), Pool: u.status.GetPool()}
}

func (s *Service) reconcile(ctx context.Context, key controller.Key) (again time.Duration, _ error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	unlock, err := s.lock(ctx, key)
	if err != nil {
		return 0, err
	}
	defer unlock()
	u := s.load(key)
	switch role := u.role(); {
	case u == nil:
		return 0, nil
	case u.r.GetDeleteTime() != nil:
		if err = u.cleanUp(ctx); err == nil {
			return 0, u.change(ctx, &berthv1.ResourceChanged{Change: &berthv1.ResourceChanged_Finalized{Finalized: storagekind.Replication.Name}})
		}
	case role == berthv1.RoleStandby:
		again, err = idlePoll, u.follow(ctx)
	case role == berthv1.RoleDemoting:
		again, err = waitDelay, u.demote(ctx)
	case role == berthv1.RoleDiscarding:
		again, err = waitDelay, u.discard(ctx)
	case role == berthv1.RolePromoting: // the command holds the lock until it ends
		again, err = idlePoll, fmt.Errorf("a switchover or failover has not finished; run %s", u.command("failover"))
	default:
		again, err = u.lead(ctx, false)
	}
	switch {
	case errors.As(err, new(controllers.Waiting)):
		again = waitDelay
	case problem.Is(err, problem.Timeout): // the next attempt may pause the VM for as long
		again = idlePoll
	case err != nil:
		again = retryDelay
	}
	return again, u.save(ctx, err)
}

// role returns the role of a replication, which may be nil.
func (u *unit) role() string {
	if u == nil {
		return ""
	}
	return u.status.GetRole()
}

func (u *unit) command(verb string) string {
	return fmt.Sprintf("berth replication %s -n %s %s", verb, u.r.GetNamespace(), u.r.GetName())
}

// save commits the status, with the outcome of the last step.
func (u *unit) save(ctx context.Context, outcome error) error {
	s := u.status
	s.Late, s.FirstCopy = late(s, u.spec.GetSchedule(), time.Now()), awaitsFirstCopy(s, outcome)
	status := &berthv1.ResourceStatus{ObservedGeneration: u.r.GetGeneration(), Reason: u.reason(outcome), Details: resource.Encode(s)}
	if status.Ready = status.GetReason() == ""; proto.Equal(status, u.r.GetStatus()) {
		return nil
	}
	if err := u.change(ctx, &berthv1.ResourceChanged{Change: &berthv1.ResourceChanged_Status{Status: status}}); err != nil {
		// Nothing may act on a decision that might not be stored, and a later save must not overwrite one that is.
		if stored := u.Store.View().Resource(u.r.Ref()); stored != nil {
			u.r, u.status = stored, storagekind.ReplicationStatus(stored)
		}
		return err
	}
	u.r = proto.CloneOf(u.r)
	u.r.Status = status
	return nil
}

// reason returns why the replication is not ready, or "".
func (u *unit) reason(outcome error) string {
	switch s := u.status; {
	case s.GetDiverged() && s.GetRole() != berthv1.RoleDiscarding:
		return fmt.Sprintf("this site and region %s have diverged; at the site whose data is not needed, run %s", s.GetPeer(), u.command("discard"))
	case outcome != nil:
		return oneLine(outcome.Error())
	case s.GetRole() != berthv1.RolePrimary && s.GetRole() != berthv1.RoleStandby:
		return s.GetRole()
	case s.GetCopyId() == "":
		return "waiting for the first complete copy"
	case s.GetLate():
		return "the copy is from " + s.GetCopyTime().AsTime().Format(time.RFC3339) + ", and has missed the schedule"
	case lostAt(u.peerLevel, s.GetRound()) != "":
		return fmt.Sprintf("the data is copied, but a failover would lose the VM's %s; upgrade region %s", lostAt(u.peerLevel, s.GetRound()), s.GetPeer())
	}
	return ""
}

// oneLine makes text, which may come from the peer, fit for a status.
func oneLine(text string) string { return invisible.Line(text, 600) }

func (u *unit) change(ctx context.Context, c *berthv1.ResourceChanged) error {
	c.Ref = u.r.Ref()
	return controllers.Commit(ctx, u.Proposer, func(e *berthv1.LogEntry) { e.Fact = &berthv1.LogEntry_ResourceChanged{ResourceChanged: c} })
}

// volumes returns the volumes that belong to the replication.
func (u *unit) volumes() []*berthv1.Volume {
	var all []*berthv1.Volume
	for v := range volumerules.Live(u.Store.View(), u.r.GetNamespace()) {
		if id := v.GetState().GetReplicationId(); id != "" && id == u.status.GetId() {
			all = append(all, v)
		}
	}
	return all
}

// split divides the replication's volumes into those with one of the IDs, and the others.
func (u *unit) split(ids []string) (listed, others []*berthv1.Volume) {
	for _, v := range u.volumes() {
		if slices.Contains(ids, v.GetState().GetId()) {
			listed = append(listed, v)
		} else {
			others = append(others, v)
		}
	}
	return listed, others
}

// inspect returns the images of a round's volumes, or nil if one has no record.
func (u *unit) inspect(ctx context.Context, round *berthv1.ReplicationRound) ([]*berthv1.MirrorImage, error) {
	all, _ := u.split(idsOf(round.GetParts()))
	if len(all) != len(round.GetParts()) {
		return nil, nil
	}
	return u.Volumes.Mirror(ctx, all, &berthv1.MirrorOrder{Step: berthv1.MirrorOrder_inspect, Round: round.GetId()}, nil)
}

func (u *unit) order(ctx context.Context, step berthv1.MirrorOrder_Step, all []*berthv1.Volume) error {
	_, err := u.Volumes.Mirror(ctx, all, &berthv1.MirrorOrder{Step: step, Round: u.status.GetRound().GetId()}, nil)
	return err
}

func (u *unit) edit(ctx context.Context, all []*berthv1.Volume, edit func(*berthv1.Volume) error) error {
	for _, v := range all {
		if err := u.Volumes.Edit(ctx, v, func(_ *state.View, next *berthv1.Volume) error { return edit(next) }); err != nil {
			return err
		}
	}
	return nil
}

// release turns volumes of the primary into ordinary ones. The peer's rbd-mirror deletes its copies.
func (u *unit) release(ctx context.Context, all []*berthv1.Volume) error {
	if err := u.order(ctx, berthv1.MirrorOrder_detach, all); err != nil {
		return err
	}
	return u.edit(ctx, all, func(v *berthv1.Volume) error {
		x := v.GetState()
		if x.GetStandby() && u.Store.View().Resource(vmkind.VM.Ref(v.GetNamespace(), x.GetVm())) == nil { // an unfinished operation has deleted the VM
			x.Vm, x.VmId = "", ""
		}
		x.Replication, x.ReplicationId, x.Standby = "", "", false
		return nil
	})
}

// forget removes the records of copies. Only rbd-mirror deletes their images.
func (u *unit) forget(ctx context.Context, all []*berthv1.Volume) (err error) {
	for _, v := range all {
		if err == nil {
			err = u.Volumes.Forget(ctx, v)
		}
	}
	return err
}

func (u *unit) cleanUp(ctx context.Context) error {
	if u.role() == berthv1.RoleStandby {
		return u.forget(ctx, u.volumes())
	}
	return u.release(ctx, u.volumes())
}

// call sends a request to the peer, if the pool's mirror allows that.
func (u *unit) call(ctx context.Context, call *berthv1.ReplicationCall) (*berthv1.ReplicationAnswer, error) {
	if err := checkAllowed(u.Store.View(), u.status.GetPeer(), u.key()); err != nil {
		return nil, err
	}
	return u.Call(ctx, u.status.GetPeer(), call)
}

// ask records the peer's state, and returns it.
func (u *unit) ask(ctx context.Context) (*berthv1.ReplicationAnswer, error) {
	peer, err := u.call(ctx, &berthv1.ReplicationCall{Get: u.key()})
	if err == nil {
		observe(u.status, peer)
	}
	return peer, err
}

// errRole is the error of a command that needs another role.
func (u *unit) errRole(remedy string) error {
	return problem.New(problem.Conflict, "name", "replication %q is %s at this site", u.r.GetName(), cmp.Or(u.role(), "not set up")).WithRemedy("%s", remedy)
}
