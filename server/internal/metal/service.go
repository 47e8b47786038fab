package metal

import (
	"context"
	"iter"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
)

// machineService manages bare-metal machines.
type machineService struct {
	berthv1.UnimplementedMachineServiceServer
	a *Service
}

var machines = rpc.Resolver[*berthv1.Machine]{
	Noun: "machine", Field: "machine", List: "berth machine list",
	Get:      func(v *state.View, id string) (*berthv1.Machine, bool) { m := v.Machine(id); return m, m != nil },
	From:     func(v *state.View, id string) iter.Seq[*berthv1.Machine] { return v.MachinesByID(id) },
	ID:       (*berthv1.Machine).GetId,
	Describe: (*berthv1.Machine).GetName,
}

// findMachine returns the machine with a name, an ID or a unique ID prefix.
func findMachine(view *state.View, nameOrID string) (*berthv1.Machine, error) {
	if m := view.MachineNamed(nameOrID); m != nil {
		return m, nil
	}
	if nameOrID != "" && len(nameOrID) < rpc.MinPrefix {
		return nil, problem.New(problem.NotFound, "machine", "machine %q does not exist", nameOrID).WithRemedy("list the machines with %s", machines.List)
	}
	return machines.Find(view, nameOrID)
}

func publicMachine(m *berthv1.Machine, err error) (*berthv1.Machine, error) {
	if err != nil {
		return nil, err
	}
	if m == nil {
		return nil, problem.New(problem.NotFound, "machine", "the machine was deleted concurrently")
	}
	return m.Public(), nil
}

func (s machineService) EnrollMachine(ctx context.Context, q *berthv1.EnrollMachineRequest) (*berthv1.Machine, error) {
	return publicMachine(s.a.Controller.Enroll(ctx, q))
}

func (s machineService) ListMachines(ctx context.Context, q *berthv1.ListMachinesRequest) (*berthv1.ListMachinesResponse, error) {
	p, err := rpc.NewPager(q, &berthv1.Machine{})
	if err != nil {
		return nil, err
	}
	return rpc.Read(ctx, s.a.Backend, q, []state.Topic{{Table: state.TableMachines}}, func(view *state.View) (*berthv1.ListMachinesResponse, error) {
		// Remove credentials first, because a filter could reveal them.
		public := func(yield func(*berthv1.Machine) bool) {
			for m := range rpc.WithPrefix(view.Machines(p.Start()), p.Prefix, (*berthv1.Machine).GetName, true) {
				if !yield(m.Public()) {
					return
				}
			}
		}
		page, next, err := p.Page(ctx, public, (*berthv1.Machine).GetName)
		return &berthv1.ListMachinesResponse{Machines: page, NextPageToken: next}, err
	})
}

func (s machineService) GetMachine(ctx context.Context, q *berthv1.GetMachineRequest) (*berthv1.Machine, error) {
	m, err := findMachine(s.a.Store.View(), q.GetMachine())
	if err != nil {
		return nil, err
	}
	return rpc.Read(ctx, s.a.Backend, q, []state.Topic{{Table: state.TableMachines, Key: m.GetId()}}, func(view *state.View) (*berthv1.Machine, error) {
		return publicMachine(machines.Find(view, m.GetId()))
	})
}

func (s machineService) OperateMachine(ctx context.Context, q *berthv1.OperateMachineRequest) (*berthv1.Machine, error) {
	m, err := findMachine(s.a.Store.View(), q.GetMachine())
	if err != nil {
		return nil, err
	}
	return publicMachine(s.a.Controller.Operate(ctx, m.GetId(), q))
}

func (s machineService) DeleteMachine(ctx context.Context, q *berthv1.DeleteMachineRequest) (*berthv1.DeleteMachineResponse, error) {
	m, err := findMachine(s.a.Store.View(), q.GetMachine())
	if err != nil {
		return nil, err
	}
	return &berthv1.DeleteMachineResponse{}, s.a.Controller.Delete(ctx, m.GetId(), q.GetForce())
}

func (s machineService) GetFencingPolicy(context.Context, *berthv1.GetFencingPolicyRequest) (*berthv1.FencingPolicy, error) {
	return Policy(s.a.Store.View()), nil
}

func (s machineService) SetFencingPolicy(ctx context.Context, q *berthv1.SetFencingPolicyRequest) (*berthv1.FencingPolicy, error) {
	if err := s.a.Controller.SetPolicy(ctx, q.GetPolicy()); err != nil {
		return nil, err
	}
	return Policy(s.a.Store.View()), nil
}
