package metal

import (
	"cmp"
	"context"

	"google.golang.org/grpc"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
)

// open relays a command to the machine's conductor.
func (s machineService) open(ctx context.Context, m *berthv1.Machine, command *berthv1.MachineCommand) (rpc.Stream, error) {
	conductor := m.GetConductor().GetNodeId()
	if conductor == "" {
		return nil, problem.New(problem.Conflict, "machine", "machine %s has no conductor", m.GetName()).
			WithRemedy("start an agent with a metal block for zone %s; it takes over the machine after 20 s", m.GetSpec().GetZone())
	}
	command.MachineId, command.Epoch = m.GetId(), m.GetEpoch()
	return s.a.Open(ctx, conductor, &berthv1.StreamOrder{Order: &berthv1.StreamOrder_Machine{Machine: command}})
}

// call relays a command and returns its single response.
func (s machineService) call(ctx context.Context, m *berthv1.Machine, command *berthv1.MachineCommand) (response *berthv1.StreamFrame, err error) {
	conductor, err := s.open(ctx, m, command)
	if err != nil {
		return nil, err
	}
	defer conductor.Close()
	err = rpc.Drain(ctx, conductor, func(f *berthv1.StreamFrame) error { response = f; return nil })
	return response, err
}

func (s machineService) PowerMachine(ctx context.Context, q *berthv1.PowerMachineRequest) (*berthv1.PowerMachineResponse, error) {
	m, err := findMachine(s.a.Store.View(), q.GetMachine())
	if err != nil {
		return nil, err
	}
	q = &berthv1.PowerMachineRequest{Machine: m.GetId(), Action: cmp.Or(q.GetAction(), "status")}
	if err := CheckPower(m, q.GetAction()); err != nil {
		return nil, err
	}
	frame, err := s.call(ctx, m, &berthv1.MachineCommand{Command: &berthv1.MachineCommand_Power{Power: q}})
	if err != nil {
		return nil, err
	}
	// The command has succeeded even if its result cannot be recorded.
	_ = s.a.Controller.Report(ctx, &berthv1.ReportMachineRequest{
		NodeId: m.GetConductor().GetNodeId(), MachineId: m.GetId(), Epoch: m.GetEpoch(), Power: frame.GetMachinePower().GetPower(),
	})
	return rpc.CheckResponse(frame.GetMachinePower())
}

func (s machineService) GetMachineSensors(ctx context.Context, q *berthv1.GetMachineSensorsRequest) (*berthv1.GetMachineSensorsResponse, error) {
	m, err := findMachine(s.a.Store.View(), q.GetMachine())
	if err != nil {
		return nil, err
	}
	frame, err := s.call(ctx, m, &berthv1.MachineCommand{Command: &berthv1.MachineCommand_Sensors{Sensors: q}})
	if err != nil {
		return nil, err
	}
	return rpc.CheckResponse(frame.GetMachineSensors())
}

func (s machineService) CheckMachine(ctx context.Context, q *berthv1.CheckMachineRequest) (*berthv1.BmcReport, error) {
	m, err := findMachine(s.a.Store.View(), q.GetMachine())
	if err != nil {
		return nil, err
	}
	frame, err := s.call(ctx, m, &berthv1.MachineCommand{Command: &berthv1.MachineCommand_Check{Check: q}})
	if err != nil {
		return nil, err
	}
	return rpc.CheckResponse(frame.GetMachineCheck())
}

func (s machineService) AttachMachine(stream grpc.BidiStreamingServer[berthv1.MachineConsoleFrame, berthv1.MachineConsoleFrame]) error {
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	start := first.GetStart()
	if start == nil {
		return problem.New(problem.Invalid, "start", "the first frame must be start")
	}
	m, err := findMachine(s.a.Store.View(), start.GetMachine())
	if err != nil {
		return err
	}
	send := func(data []byte) error {
		if len(data) == 0 {
			return nil
		}
		return stream.Send(&berthv1.MachineConsoleFrame{Body: &berthv1.MachineConsoleFrame_Data{Data: data}})
	}
	if stored := m.GetQuarantine().GetConsole(); start.GetRecorded() && len(stored) > 0 {
		return send(stored)
	}
	conductor, err := s.open(stream.Context(), m, &berthv1.MachineCommand{Command: &berthv1.MachineCommand_Console{Console: start}})
	if err != nil {
		return err
	}
	defer conductor.Close()
	if !start.GetRecorded() {
		rpc.ForwardToAgent(s.a.Backend, stream.Recv, conductor, func(f *berthv1.MachineConsoleFrame) *berthv1.StreamFrame {
			return &berthv1.StreamFrame{Body: &berthv1.StreamFrame_Attach{Attach: &berthv1.AttachFrame{Body: &berthv1.AttachFrame_Data{Data: f.GetData()}}}}
		})
	}
	return rpc.Drain(stream.Context(), conductor, func(f *berthv1.StreamFrame) error { return send(f.GetAttach().GetData()) })
}
