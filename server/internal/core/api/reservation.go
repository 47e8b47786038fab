package api

import (
	"context"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/workload/recurring"
)

// reservationService manages node reservations.
type reservationService struct {
	berthv1.UnimplementedReservationServiceServer
	a *API
}

func (s reservationService) ListReservations(ctx context.Context, q *berthv1.ListReservationsRequest) (*berthv1.ListReservationsResponse, error) {
	p, err := rpc.NewPager(q, &berthv1.Reservation{})
	if err != nil {
		return nil, err
	}
	topics := []state.Topic{{Table: state.TableReservations}}
	return rpc.Read(ctx, s.a.backend, q, topics, func(view *state.View) (*berthv1.ListReservationsResponse, error) {
		items := skipBefore(view.Reservations(), p.Start(), (*berthv1.Reservation).GetName)
		items = rpc.WithPrefix(items, p.Prefix, (*berthv1.Reservation).GetName, true)
		page, next, err := p.Page(ctx, items, (*berthv1.Reservation).GetName)
		return &berthv1.ListReservationsResponse{Reservations: page, NextPageToken: next}, err
	})
}

func (s reservationService) GetReservation(ctx context.Context, q *berthv1.GetReservationRequest) (*berthv1.Reservation, error) {
	topics := []state.Topic{{Table: state.TableReservations, Key: q.GetName()}}
	return rpc.Read(ctx, s.a.backend, q, topics, func(view *state.View) (*berthv1.Reservation, error) {
		return findReservation(view, "name", q.GetName())
	})
}

func findReservation(view *state.View, field, name string) (*berthv1.Reservation, error) {
	if r := view.Reservation(name); r != nil {
		return r, nil
	}
	return nil, problem.New(problem.NotFound, field, "reservation %q not found", name).WithRemedy("list the reservations with berth reservation list")
}

func (s reservationService) CreateReservation(ctx context.Context, q *berthv1.CreateReservationRequest) (*berthv1.Reservation, error) {
	if err := checkReservation(q.GetReservation()); err != nil {
		return nil, err
	}
	view := s.a.store.View()
	r := proto.CloneOf(q.GetReservation())
	r.CreateRevision, r.ModifyRevision = 0, 0
	calendar, err := recurring.Prepare(r, time.Now())
	if err != nil {
		return nil, err
	}
	switch {
	case q.GetCount() == 0 && len(r.GetNodeIds()) == 0:
		return nil, problem.New(problem.Invalid, "reservation.node_ids", "the reservation has no nodes").WithRemedy("specify nodes or a count")
	case q.GetCount() > 0 && len(r.GetNodeIds()) > 0:
		return nil, problem.New(problem.Invalid, "count", "both nodes and a count were specified").WithRemedy("omit one of them")
	case q.GetCount() > 0:
		r.NodeIds, err = s.choose(view, q, calendar)
	default:
		r.NodeIds, err = nodeIDs(view, r.GetNodeIds())
	}
	if err != nil || q.GetDryRun() {
		return r, err
	}
	if err := calendar.CheckOverlaps(view, r); err != nil {
		return nil, err
	}
	_, err = s.a.backend.Propose(ctx, func(e *berthv1.LogEntry) { e.Fact = &berthv1.LogEntry_ReservationSet{ReservationSet: r} })
	if err != nil {
		return nil, err
	}
	return findReservation(s.a.store.View(), "name", r.GetName())
}

// checkReservation performs the validation that does not depend on the state.
func checkReservation(r *berthv1.Reservation) error {
	const field = "reservation"
	switch {
	case !namePattern.MatchString(r.GetName()):
		return problem.New(problem.Invalid, field+".name", "invalid reservation name %q", r.GetName()).
			WithRemedy("use 1 to 64 lower-case letters, digits and hyphens")
	case len(r.GetJobs())+len(r.GetNamespaces()) == 0:
		return problem.New(problem.Invalid, field+".jobs", "the reservation has no namespaces or jobs").WithRemedy(`specify namespaces, or jobs as "namespace/job"`)
	case r.GetStartTime() != nil && r.GetEndTime() != nil && !r.GetStartTime().AsTime().Before(r.GetEndTime().AsTime()):
		return problem.New(problem.Invalid, field+".end_time", "end_time must be after start_time")
	}
	for _, job := range r.GetJobs() {
		if namespace, name, ok := strings.Cut(job, "/"); !ok || namespace == "" || name == "" {
			return problem.New(problem.Invalid, field+".jobs", "invalid job reference %q", job).WithRemedy(`use "namespace/job", such as "default/%s"`, strings.Trim(job, "/"))
		}
	}
	return nil
}

// nodeIDs resolves node references to distinct IDs.
func nodeIDs(view *state.View, namesOrIDs []string) ([]string, error) {
	var ids []string
	for _, name := range namesOrIDs {
		node, err := rpc.FindNode(view, name)
		if err != nil {
			return nil, err
		}
		if !slices.Contains(ids, node.GetId()) {
			ids = append(ids, node.GetId())
		}
	}
	return ids, nil
}

// choose returns the emptiest nodes that satisfy the request and are unreserved during its period.
func (s reservationService) choose(view *state.View, q *berthv1.CreateReservationRequest, calendar *recurring.Calendar) ([]string, error) {
	taken := map[string]bool{}
	for other := range view.Reservations() {
		if _, overlap := calendar.Overlap(other); overlap {
			for _, id := range other.GetNodeIds() {
				taken[id] = true
			}
		}
	}
	var free []*berthv1.Node
	for n := range view.Nodes("") {
		if n.GetStatus() == berthv1.Node_asleep && n.GetHold().GetPower().GetPhase() != berthv1.HostPower_failed { // the reservation wakes it
			n = proto.CloneOf(n)
			n.Status, n.Eligibility, n.Drain = berthv1.Node_ready, berthv1.Node_eligible, nil
		}
		if !taken[n.GetId()] {
			free = append(free, n)
		}
	}
	chosen, err := scheduler.Emptiest(free, q.GetNodePool(), q.GetConstraints(), func(id string) (granted scheduler.Use) {
		for alloc := range view.AllocsByNode(id) {
			if alloc.HoldsGrant() {
				granted.Add(scheduler.UseOf(alloc.GetAssignment()))
			}
		}
		return granted
	})
	if err != nil {
		return nil, err
	}
	if n := int(q.GetCount()); n > len(chosen) {
		return nil, problem.New(problem.Exhausted, "count", "%d nodes were requested, but only %d are ready, satisfy the constraints and are unreserved in that period", n, len(chosen)).
			WithRemedy("request fewer, relax the constraints, or choose another period")
	}
	return chosen[:q.GetCount()], nil
}

func (s reservationService) DeleteReservation(ctx context.Context, q *berthv1.DeleteReservationRequest) (*berthv1.DeleteReservationResponse, error) {
	if _, err := findReservation(s.a.store.View(), "name", q.GetName()); err != nil {
		return nil, err
	}
	_, err := s.a.backend.Propose(ctx, func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_ReservationDeleted{ReservationDeleted: &berthv1.ReservationDeleted{Name: q.GetName()}}
	})
	return &berthv1.DeleteReservationResponse{}, err
}

// checkClaim refuses a job whose reservation does not exist or does not include it.
func checkClaim(ctx context.Context, view *state.View, job *berthv1.Job) error {
	if job.GetReservation() == "" {
		return nil
	}
	r, err := findReservation(view, "job.reservation", job.GetReservation())
	if err != nil {
		return err
	}
	if !scheduler.ReservationAllows(r, job.GetNamespace(), job.GetName()) {
		return problem.New(problem.Denied, "job.reservation", "reservation %q is not for job %q of namespace %q", r.GetName(), job.GetName(), job.GetNamespace()).
			WithRemedy("the reservation is for %s", rpc.OrList(rpc.HideNames(rpc.PermissionsOf(ctx), slices.Concat(r.GetJobs(), r.GetNamespaces())...)))
	}
	return nil
}
