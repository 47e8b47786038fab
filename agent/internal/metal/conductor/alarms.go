package conductor

import (
	"context"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/agent/internal/metal/bmc"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// alarmPollInterval is the mean time between sensor readings of a machine that runs a system.
	alarmPollInterval = 18 * time.Second
	// alarmReadings is the number of consecutive readings that start or end an alarm.
	alarmReadings   = 2
	maxAlarmSensors = 8
)

// alarmWatch reports when a machine's sensors become critical or recover.
type alarmWatch struct {
	m       *machine
	machine *berthv1.Machine
	enabled bool

	critical bool
	streak   int // consecutive readings that agree with critical
	// reported is set once the servers have stored the current state. The order may be outdated, so
	// the first state is always reported.
	reported bool
}

func (m *machine) newAlarmWatch(machine *berthv1.Machine) *alarmWatch {
	runsSystem := machine.GetInstallation() != nil || machine.GetSpec().GetHostNode() != ""
	w := &alarmWatch{m: m, machine: machine, enabled: m.c.cfg.Alarms && runsSystem}
	w.reported = !w.enabled && machine.GetAlarm() == nil
	return w
}

// interval returns the mean time between two polls of the BMC.
func (w *alarmWatch) interval() time.Duration {
	if w.enabled || !w.reported {
		return alarmPollInterval
	}
	return powerPollInterval
}

// poll reads the sensors, unless the machine is off: its fans and voltages then read as critical.
func (w *alarmWatch) poll(ctx context.Context, b BMC, power berthv1.Machine_Power) {
	var alarm *berthv1.NodeCondition
	if w.enabled && power != berthv1.Machine_off {
		if power == berthv1.Machine_unknown {
			return
		}
		sensors, err := b.Sensors(ctx)
		if alarm = alarmOf(sensors, w.m.c.cfg.AlarmsStopPlacement); alarm == nil && err != nil {
			return
		}
	}
	if critical := alarm != nil; critical != w.critical {
		w.critical, w.streak, w.reported = critical, 0, false
	}
	if w.streak++; w.streak < alarmReadings || w.reported {
		return
	}
	_, err := call(ctx, w.m.c, rpcTimeout, berthv1.ConductorServiceClient.ReportMachine, &berthv1.ReportMachineRequest{
		NodeId: w.m.c.cfg.NodeID, MachineId: w.machine.GetId(), Epoch: w.machine.GetEpoch(), Sensors: &berthv1.BmcAlarmReport{Alarm: alarm},
	})
	w.reported = err == nil
}

// alarmOf returns the condition for the critical sensors, or nil if there are none.
func alarmOf(sensors []bmc.Sensor, stopsPlacement bool) *berthv1.NodeCondition {
	c := &berthv1.NodeCondition{Type: berthv1.ConditionBMCAlarm, Since: timestamppb.Now(), StopsPlacement: stopsPlacement}
	for _, s := range sensors {
		if s.Status != "critical" || len(c.Subjects) == maxAlarmSensors {
			continue
		}
		name := fmt.Sprintf("%.40s", printable(s.Name))
		evidence := name + " is critical"
		if s.Value != nil {
			evidence += fmt.Sprintf(" at %g %.10s", *s.Value, printable(s.Unit))
		}
		c.Subjects, c.Evidence = append(c.Subjects, name), append(c.Evidence, strings.TrimSpace(evidence))
	}
	if len(c.Subjects) == 0 {
		return nil
	}
	c.Message = "the BMC reports a critical sensor: " + c.Subjects[0]
	return c
}
