package conductor

import (
	"context"
	"sync"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/agent/internal/metal/bmc"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Serve executes an operator's command. It sends the replies with send, and reads console input from in.
func (c *Conductor) Serve(ctx context.Context, command *berthv1.MachineCommand, send func(*berthv1.StreamFrame) error, in <-chan *berthv1.StreamFrame) error {
	c.mu.Lock()
	m := c.machines[command.GetMachineId()]
	c.mu.Unlock()
	errMoved := problem.New(problem.Unavailable, "", "the machine is changing conductors").WithRemedy("try again in a few seconds")
	term := c.lease.current()
	if m == nil || term == nil {
		return errMoved
	}
	order, conn := m.current()
	if order.GetMachine().GetEpoch() != command.GetEpoch() {
		return errMoved
	}
	if conn.err != nil {
		return conn.err
	}
	termCtx, cancel := m.termContext(term)
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()

	var err error
	switch q := command.GetCommand().(type) {
	case *berthv1.MachineCommand_Power:
		var power berthv1.Machine_Power
		if power, err = c.power(termCtx, conn.bmc, q.Power.GetAction()); err == nil {
			_ = m.reportPower(termCtx, order.GetMachine(), conn, power) // on failure, the next poll reports the state
			err = send(&berthv1.StreamFrame{Body: &berthv1.StreamFrame_MachinePower{MachinePower: &berthv1.PowerMachineResponse{Power: power}}})
		}
	case *berthv1.MachineCommand_Sensors:
		var response *berthv1.GetMachineSensorsResponse
		if response, err = health(termCtx, conn.bmc, q.Sensors); err == nil {
			err = send(&berthv1.StreamFrame{Body: &berthv1.StreamFrame_MachineSensors{MachineSensors: response}})
		}
	case *berthv1.MachineCommand_Check:
		var report *berthv1.BmcReport
		if report, err = conn.bmc.Check(termCtx, order.GetMachine().GetSpec().GetBootMethod() == berthv1.BootVirtualMedia); err == nil {
			report.BerthVersion = c.cfg.Version
			err = send(&berthv1.StreamFrame{Body: &berthv1.StreamFrame_MachineCheck{MachineCheck: report}})
		}
	case *berthv1.MachineCommand_Console:
		err = attach(termCtx, conn.console, q.Console.GetRecorded(), send, in)
	default:
		err = problem.New(problem.Unsupported, "", "the conductor does not support this command").WithRemedy("upgrade the conductor")
	}
	if err != nil && termCtx.Err() != nil {
		return errMoved
	}
	return err
}

func (c *Conductor) power(ctx context.Context, b BMC, action string) (berthv1.Machine_Power, error) {
	ctx, cancel := context.WithTimeout(ctx, bmcTimeout)
	defer cancel()
	// Read the state first, so that an unreachable BMC is reported before the timeout.
	state, err := b.Power(ctx)
	if err == nil {
		err = c.lease.check(ctx)
	}
	if err != nil {
		return berthv1.Machine_unknown, err
	}
	observe := func(latest bmc.Power) { state = latest }
	switch action {
	case "", "status":
	case "soft":
		err = b.SetPower(ctx, bmc.Shutdown)
	case "reset":
		err = b.SetPower(ctx, bmc.Reset)
	case "on":
		err = c.switchPower(ctx, b, bmc.PowerOn, bmc.On, observe)
	case "off", "cycle":
		if err = c.switchPower(ctx, b, bmc.PowerOff, bmc.Off, observe); err == nil && action == "cycle" {
			err = c.switchPower(ctx, b, bmc.PowerOn, bmc.On, observe)
		}
	default:
		err = problem.New(problem.Invalid, "action", "unknown power action %q", action).WithRemedy("use status, on, off, soft, cycle or reset")
	}
	return powerStates[state], err
}

// health reads the sensors and the event log. It returns an error only if every query fails.
func health(ctx context.Context, b BMC, q *berthv1.GetMachineSensorsRequest) (*berthv1.GetMachineSensorsResponse, error) {
	if q.GetOnlyWatts() {
		watts, err := b.Watts(ctx)
		return &berthv1.GetMachineSensorsResponse{Watts: watts}, err
	}
	response, withEvents := &berthv1.GetMachineSensorsResponse{}, q.GetEvents()
	sensors, err := b.Sensors(ctx)
	for _, s := range sensors {
		response.Sensors = append(response.Sensors, &berthv1.MachineSensor{Name: printable(s.Name), Value: s.Value, Unit: printable(s.Unit), Status: printable(s.Status)})
	}
	var events []bmc.Event
	var eventsErr error
	if withEvents {
		events, eventsErr = b.Events(ctx)
	}
	if err != nil && len(sensors) == 0 && (eventsErr != nil || !withEvents) {
		return nil, err
	}
	for _, e := range events {
		event := &berthv1.MachineEvent{Id: printable(e.ID), Severity: printable(e.Severity), Message: printable(e.Message)}
		if !e.Time.IsZero() {
			event.Time = timestamppb.New(e.Time)
		}
		response.Events = append(response.Events, event)
	}
	for _, err := range []error{err, eventsErr} {
		if err != nil {
			response.Warnings = append(response.Warnings, formatFailure(err).GetReason())
		}
	}
	return response, nil
}

// attach sends the recorded output, or connects an operator to the console until ctx is cancelled.
func attach(ctx context.Context, c *console, recorded bool, send func(*berthv1.StreamFrame) error, in <-chan *berthv1.StreamFrame) error {
	sendData := func(data []byte) error {
		return send(&berthv1.StreamFrame{Body: &berthv1.StreamFrame_Attach{Attach: &berthv1.AttachFrame{Body: &berthv1.AttachFrame_Data{Data: data}}}})
	}
	if recorded {
		return sendData(c.since(0))
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	offset := c.offset()
	c.hold(ctx)
	wg.Go(func() {
		for {
			select {
			case frame := <-in:
				select {
				case c.input <- frame.GetAttach().GetData():
				case <-ctx.Done():
				}
			case <-ctx.Done():
				return
			}
		}
	})
	return c.follow(ctx, offset, sendData)
}
