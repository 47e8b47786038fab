package replication

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/storage/volumes"
)

const (
	// promoteAttempts allows for rbd-mirror, which holds an image's lock for a moment after its last copy.
	promoteAttempts = 30
	// demotionTimeout limits the wait for the peer's demotion, which has no data. rbd-mirror never finishes
	// copying one if it was restarted in the middle.
	demotionTimeout = 5 * time.Minute
	// probeTimeout limits how long a finished failover tries to reach the peer.
	probeTimeout = 3 * time.Second
)

type response = berthv1.ReplicationResponse

func keyOf(q *berthv1.ReplicationRequest) controller.Key {
	return controller.Key{Namespace: rpc.NamespaceOf(q), Name: q.GetName()}
}

// find returns a replication that is not being deleted.
func (s *Service) find(key controller.Key) (*unit, error) {
	if u := s.load(key); u != nil && u.r.GetDeleteTime() == nil {
		return u, nil
	}
	return nil, problem.New(problem.NotFound, "name", "replication %.80q does not exist in namespace %q", key.Name, key.Namespace).
		WithRemedy("see %s", problem.Command("berth replication list"))
}

// with calls do with a locked replication.
func (s *Service) with(ctx context.Context, key controller.Key, do func(*unit) (*response, error)) (*response, error) {
	unlock, err := s.lock(ctx, key)
	if err != nil {
		return nil, err
	}
	defer s.requeue(key)
	defer unlock()
	u, err := s.find(key)
	if err != nil {
		return nil, err
	}
	resp, err := do(u)
	if errors.Is(err, errDiverged) {
		err = u.errDiverged()
	}
	return resp, err
}

// poll calls step, without the lock, until it returns a response or an error other than controllers.Waiting.
func (s *Service) poll(ctx context.Context, key controller.Key, step func(*unit) (*response, error)) (*response, error) {
	for {
		u, err := s.find(key)
		if err != nil {
			return nil, err
		}
		resp, err := step(u)
		if resp != nil || err != nil && !errors.As(err, new(controllers.Waiting)) {
			return resp, err
		}
		if delay.Sleep(ctx, waitDelay) != nil {
			return nil, problem.New(problem.Timeout, "name", "the operation has not finished yet").WithRemedy("repeat the command")
		}
	}
}

func (u *unit) response(round *berthv1.ReplicationRound) *response {
	return &response{RoundTime: round.GetTime(), Peer: u.status.GetPeer(), Vm: u.spec.GetVm(), Volume: u.spec.GetVolume()}
}

func (u *unit) errDiverged() error {
	return problem.New(problem.Conflict, "name", "this site and region %s have diverged", u.status.GetPeer()).
		WithRemedy("at the site whose data is not needed, run %s", u.command("discard"))
}

// SyncReplication implements ReplicationService.
func (s *Service) SyncReplication(ctx context.Context, q *berthv1.ReplicationRequest) (*response, error) {
	const remedy = "run the command at the primary site"
	began := time.Now()
	taken, err := s.poll(ctx, keyOf(q), func(*unit) (*response, error) {
		return s.with(ctx, keyOf(q), func(u *unit) (*response, error) {
			if u.role() != "" && u.role() != berthv1.RolePrimary {
				return nil, u.errRole(remedy)
			}
			if u.status.GetRound().GetTime().AsTime().Before(began) { // otherwise the schedule has taken one meanwhile
				if _, err := u.lead(ctx, true); err != nil {
					return nil, err
				}
			}
			return u.response(u.status.GetRound()), nil
		})
	})
	if err != nil {
		return nil, err
	}
	return s.poll(ctx, keyOf(q), func(u *unit) (*response, error) {
		switch {
		case u.status.GetCopyId() != "" && !u.status.GetCopyTime().AsTime().Before(taken.GetRoundTime().AsTime()):
			return taken, nil
		case u.status.GetDiverged():
			return nil, u.errDiverged()
		case u.role() != berthv1.RolePrimary:
			return nil, u.errRole(remedy)
		}
		return nil, nil
	})
}

// SwitchoverReplication implements ReplicationService.
func (s *Service) SwitchoverReplication(ctx context.Context, q *berthv1.ReplicationRequest) (*response, error) {
	var released time.Time
	checked, begun := false, false
	return s.poll(ctx, keyOf(q), func(u *unit) (*response, error) {
		switch {
		case u.role() == berthv1.RolePromoting:
			return s.with(ctx, keyOf(q), func(u *unit) (*response, error) { return u.takeOver(ctx, false) })
		case u.status.GetDiverged():
			return nil, u.errDiverged()
		case u.role() == berthv1.RolePrimary:
			return u.response(nil), nil
		case u.role() != berthv1.RoleStandby:
			return nil, u.errRole("wait for that to finish, or cancel it with " + u.command("failover"))
		case u.status.GetCopyId() == "":
			return nil, errNoCopy()
		}
		if !checked { // the peer keeps running a VM that cannot be created here
			_, err := u.revive(ctx, true)
			if err = cmp.Or(err, u.checkMirror()); err != nil {
				return nil, err
			}
			checked = true
		}
		// The peer's offers need the lock meanwhile.
		peer, err := u.call(ctx, &berthv1.ReplicationCall{Release: u.key()})
		switch begun = begun || peer.GetRole() == berthv1.RoleDemoting; {
		case begun && (problem.Is(err, problem.Unavailable) || problem.Is(err, problem.Timeout)): // such as an election at the peer
			return nil, nil
		case err != nil || peer.GetRole() == berthv1.RolePrimary || peer.GetRole() == berthv1.RoleDemoting:
			return nil, err
		case peer.GetRole() == berthv1.RolePromoting:
			return nil, problem.New(problem.Conflict, "name", "region %s is taking over", u.status.GetPeer()).WithRemedy("finish that with %s there", u.command("failover"))
		case peer.GetRole() != berthv1.RoleStandby || !peer.GetReleased():
			return nil, problem.New(problem.Conflict, "name", "region %s is not the primary", u.status.GetPeer()).WithRemedy("use %s", u.command("failover"))
		case released.IsZero():
			released = time.Now()
		case time.Since(released) > demotionTimeout:
			return nil, problem.New(problem.Timeout, "name", "this site has all data, but Ceph has not finished the handover").
				WithRemedy("%s loses no changes now", u.command("failover"))
		}
		return s.with(ctx, keyOf(q), func(u *unit) (*response, error) { return u.takeOver(ctx, false) })
	})
}

// FailoverReplication implements ReplicationService.
func (s *Service) FailoverReplication(ctx context.Context, q *berthv1.ReplicationRequest) (*response, error) {
	return s.with(ctx, keyOf(q), func(u *unit) (*response, error) {
		resp, err := u.takeOver(ctx, true)
		if err != nil {
			return nil, err
		}
		brief, cancel := context.WithTimeout(ctx, probeTimeout)
		defer cancel()
		if _, err := u.ask(brief); err == nil && u.status.GetDiverged() {
			resp.Warnings = append(resp.Warnings, "region "+u.status.GetPeer()+" is reachable, and was not stopped; at the site whose data is not needed, run "+u.command("discard"))
		}
		return resp, u.save(ctx, nil)
	})
}

// takeOver makes this site the primary. Without force, it returns controllers.Waiting until the peer's demotion has arrived.
func (u *unit) takeOver(ctx context.Context, force bool) (resp *response, err error) {
	s := u.status
	switch u.role() {
	case "":
		return nil, u.errRole("run the command at the standby site")
	case berthv1.RolePrimary:
		return u.response(nil), nil
	case berthv1.RolePromoting:
	default:
		if s.GetRound() == nil {
			return nil, errNoCopy()
		}
		images, err := u.inspect(ctx, s.GetRound())
		if err != nil {
			return nil, err
		} else if !force && !handedOver(images) {
			return nil, controllers.Waiting("waiting for the peer's demotion")
		}
		if s.Branch, err = planFailover(images); err != nil {
			return nil, err
		}
		if _, err := u.revive(ctx, true); err != nil {
			return nil, err
		}
		s.Role, s.Forced = berthv1.RolePromoting, !handedOver(images)
		if err := u.save(ctx, nil); err != nil {
			return nil, err
		}
	}
	for range promoteAttempts {
		if resp, err = u.promote(ctx); err == nil || problem.KindOf(err) != problem.Internal || delay.Sleep(ctx, waitDelay) != nil {
			break
		}
	}
	if err != nil && force && u.branchInstead(ctx) {
		return u.promote(ctx)
	}
	return resp, err
}

// DiscardReplication implements ReplicationService.
func (s *Service) DiscardReplication(ctx context.Context, q *berthv1.ReplicationRequest) (*response, error) {
	var lost []string
	_, err := s.with(ctx, keyOf(q), func(u *unit) (*response, error) {
		if u.role() == berthv1.RolePrimary { // the VM that has the settings is about to be deleted
			lost = u.status.GetWarnings()
		}
		return nil, u.beginDiscard(ctx)
	})
	if err != nil {
		return nil, err
	}
	return s.poll(ctx, keyOf(q), func(u *unit) (*response, error) {
		switch u.role() {
		case berthv1.RoleDiscarding:
			return nil, nil
		case berthv1.RoleStandby:
			resp := u.response(nil)
			resp.Warnings = append(resp.Warnings, lost...)
			return resp, nil
		}
		return nil, u.errRole("a failover has cancelled the command")
	})
}

func (u *unit) beginDiscard(ctx context.Context) error {
	s := u.status
	if u.role() == berthv1.RoleDiscarding || u.role() == berthv1.RoleStandby && s.GetRound() == nil {
		return nil
	} else if u.role() == "" {
		return u.errRole("it has nothing to discard")
	} else if u.role() == berthv1.RolePromoting { // a later failover would reuse the images that this one has branched
		return u.errRole("first finish that with " + u.command("failover"))
	}
	peer, err := u.ask(ctx)
	if err != nil {
		return err
	} else if !s.GetDiverged() || peer.GetRole() != berthv1.RolePrimary {
		return problem.New(problem.Conflict, "name", "this site has not diverged from a primary in region %s", s.GetPeer()).WithRemedy("nothing was discarded")
	}
	if err := u.checkIdle(u.volumes()); err != nil {
		return err
	}
	if x, err := u.subject(); err == nil { // for a failover that cancels the command
		s.Round = x.round
	}
	s.Role = berthv1.RoleDiscarding
	return u.save(ctx, nil)
}

// RehearseReplication implements ReplicationService. The lock keeps the round until its clones exist.
func (s *Service) RehearseReplication(ctx context.Context, q *berthv1.RehearseReplicationRequest) (*response, error) {
	return s.with(ctx, controller.Key{Namespace: rpc.NamespaceOf(q), Name: q.GetName()}, func(u *unit) (_ *response, err error) {
		round, namespace := u.status.GetRound(), u.r.GetNamespace()
		switch {
		case u.role() != berthv1.RoleStandby:
			return nil, u.errRole("run the command at the standby site")
		case u.status.GetCopyId() == "" || u.status.GetReleased():
			return nil, errNoCopy()
		case u.spec.GetVm() == "" && q.GetNetwork() != "":
			return nil, problem.New(problem.Invalid, "network", "a network applies only to a VM")
		}
		resp, name := u.response(round), cmp.Or(q.GetNewName(), u.spec.GetVm()+u.spec.GetVolume()+"-rehearsal")
		if u.spec.GetVm() != "" {
			resp.Vm = name
			resp.Warnings, err = u.VMs.Rehearse(ctx, namespace, u.spec.GetVm(), round, &berthv1.RehearseReplicationRequest{NewName: name, Network: q.GetNetwork()})
		} else if resp.Volume, err = name, volumes.CheckName("new_name", name); err == nil {
			_, err = u.Volumes.Create(ctx, namespace, name, &berthv1.VolumeSpec{Clone: u.spec.GetVolume() + "@" + round.GetId()}, nil, false)
		}
		return resp, err
	})
}
