package conductor

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/berthd/berth/agent/internal/metal/bmc"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	powerPoll = 500 * time.Millisecond
	// resendInterval is how often a power command that had no effect is sent again.
	resendInterval = 10 * time.Second
	// A fenced machine must be reported off fenceReadings times in a row, a second apart.
	fenceReadings = 3
	// ramdiskSilence is how long the ramdisk, which reports every second, must be silent to count as stopped.
	ramdiskSilence  = 2500 * time.Millisecond
	bootDeviceTries = 3

	remedyResetBMC = "reset the BMC, and check that its address belongs to this machine"
)

// switchPower sends a power command and waits until the BMC reports the wanted state. The command
// is sent even if that state is already reported, because some BMCs report a stale one. observe
// receives every reading. If ctx is done first, the error describes the BMC's last response.
func (c *Conductor) switchPower(ctx context.Context, b BMC, action bmc.Action, want bmc.Power, observe func(bmc.Power)) error {
	var sent time.Time
	var refusal, failure error
	for pause := powerPoll; ; pause = min(pause+powerPoll/2, 3*time.Second) {
		if time.Since(sent) >= resendInterval && c.lease.check(ctx) == nil {
			err := b.SetPower(ctx, action)
			if problem.Is(err, problem.Denied) || problem.Is(err, problem.Invalid) {
				return err
			}
			if ctx.Err() == nil {
				sent, refusal = time.Now(), err
			}
		}
		state, err := b.Power(ctx)
		switch {
		case ctx.Err() != nil:
		case err != nil:
			failure = err
		default:
			if observe(state); state == want && !problem.Is(refusal, problem.Unavailable) {
				return nil
			}
			failure = problem.New(problem.Timeout, "", "the BMC accepted the power command %q, but still reports %q", action, state).
				WithRemedy("check the machine's power supply, or reset the BMC")
		}
		if delay.Sleep(ctx, pause) != nil {
			return cmp.Or(refusal, failure, error(problem.New(problem.Timeout, "", "the BMC does not respond").WithRemedy(remedyResetBMC)))
		}
	}
}

// guardedBMC is the BMC of an operation. Before each command with which fencing or remediation stops
// a machine, it waits until the servers accept a report, which they refuse while their quorum needs the host.
type guardedBMC struct {
	BMC
	o *operation
}

// SetPower implements BMC.
func (g guardedBMC) SetPower(ctx context.Context, action bmc.Action) error {
	if action != bmc.PowerOn && (g.o.kind() == berthv1.MachineOperation_fence || g.o.machine.GetOperation().GetRepair()) {
		if err := g.o.persist(ctx); err != nil {
			return err
		}
		if err := g.o.c.lease.check(ctx); err != nil {
			return err
		}
	}
	return g.BMC.SetPower(ctx, action)
}

func (o *operation) switchPower(ctx context.Context, action bmc.Action, want bmc.Power) error {
	return o.c.switchPower(ctx, guardedBMC{o.conn.bmc, o}, action, want, func(state bmc.Power) { o.power = powerStates[state] })
}

func (o *operation) verify(ctx context.Context) (string, error) {
	state, err := o.conn.bmc.Power(ctx)
	if err != nil {
		return "", err
	}
	o.power = powerStates[state]
	if info, err := o.conn.bmc.Info(ctx); err == nil { // the BMC information is optional
		o.info = &berthv1.BmcInfo{
			Vendor: printable(info.Vendor), Model: printable(info.Model), FirmwareVersion: printable(info.Firmware),
			SystemUuid: printable(info.SystemUUID), CipherSuite: uint32(info.CipherSuite),
		}
	}
	return "power is " + string(state), nil
}

func (o *operation) powerOff(ctx context.Context) (string, error) {
	return "read back off", o.switchPower(ctx, bmc.PowerOff, bmc.Off)
}

func (o *operation) powerOn(ctx context.Context) (string, error) {
	o.poweredOn = o.conn.console.offset()
	return "read back on", o.switchPower(ctx, bmc.PowerOn, bmc.On)
}

// shutDown presses the power button once and waits. It never fails: the next step cuts the power.
func (o *operation) shutDown(ctx context.Context) (string, error) {
	pressed := false
	for {
		state, err := o.conn.bmc.Power(ctx)
		switch {
		case state == bmc.Off:
			o.power = berthv1.Machine_off
			return "the machine is off", nil
		case err == nil && !pressed && o.c.lease.check(ctx) == nil:
			err = guardedBMC{o.conn.bmc, o}.SetPower(ctx, bmc.Shutdown)
			pressed = err == nil
		}
		if isPermanent(err) {
			return "skipped: " + problem.From(err).Reason, nil
		}
		if delay.Sleep(ctx, time.Second) != nil {
			return "the system did not shut down in time", nil
		}
	}
}

// fence powers the machine off and verifies that it stays off.
func (o *operation) fence(ctx context.Context) (string, error) {
	if err := o.switchPower(ctx, bmc.PowerOff, bmc.Off); err != nil {
		return "", err
	}
	for range fenceReadings - 1 {
		if err := delay.Sleep(ctx, time.Second); err != nil {
			return "", problem.New(problem.Timeout, "", "the machine powered off too late to be verified").WithRemedy(remedyResetBMC)
		}
		state, err := o.conn.bmc.Power(ctx)
		if err != nil {
			return "", err
		}
		if o.power = powerStates[state]; state != bmc.Off {
			return "", problem.New(problem.Conflict, "", "the machine did not stay off: the BMC reports %q", state).
				WithRemedy("disable the BMC's power restore policy and watchdog, or disconnect the machine's power")
		}
	}
	return fmt.Sprintf("read back off %d times", fenceReadings), nil
}

// stopRamdisk powers the machine off, and uses the ramdisk's heartbeat to verify the BMC's report.
func (o *operation) stopRamdisk(ctx context.Context) (string, error) {
	var contradiction error
	for {
		if err := o.switchPower(ctx, bmc.PowerOff, bmc.Off); err != nil {
			return "", cmp.Or(contradiction, err)
		}
		off := time.Now()
		err := delay.Sleep(ctx, ramdiskSilence)
		// A report may have been in flight when the power was cut.
		if o.boot.snapshot().lastContact.After(off.Add(ramdiskSilence / 5)) {
			contradiction = problem.New(problem.Conflict, "", "the BMC reports that the machine is off, but its ramdisk is still running").
				WithRemedy(remedyResetBMC)
		} else if err == nil {
			return "read back off, ramdisk silent", nil
		}
		if err != nil {
			return "", cmp.Or(contradiction, err)
		}
	}
}

// setBoot returns a step function that sets the boot device and reads it back. Disk boot is set
// permanently, and others for one boot. The step succeeds even if the BMC rejects disk boot,
// because the firmware falls back to the disk while the gate is closed.
func (o *operation) setBoot(device bmc.Device) func(context.Context) (string, error) {
	boot := bmc.Boot{
		Device: device, Persistent: device == bmc.Disk,
		Firmware: o.machine.GetSpec().GetFirmware(), Inspected: o.machine.GetInventory().GetFirmware(),
	}
	return func(ctx context.Context) (string, error) {
		var failure error
		for answers := 0; answers < bootDeviceTries; {
			if err := o.c.lease.check(ctx); err != nil {
				return "", cmp.Or(failure, err)
			}
			readBack, err := o.conn.bmc.SetBoot(ctx, boot)
			switch {
			case ctx.Err() != nil:
				continue
			case err == nil && readBack == "":
				return "set; the BMC cannot read it back", nil
			case err == nil && readBack == device:
				return "read back " + string(device), nil
			case err == nil:
				err = problem.New(problem.Conflict, "", "the BMC accepted boot device %s, but reads back %s", device, readBack).
					WithRemedy("allow boot overrides in the firmware setup, or reset the BMC")
			case problem.Is(err, problem.Denied), problem.Is(err, problem.Invalid):
				return "", err
			}
			if failure = err; !problem.Is(err, problem.Unavailable) {
				answers++
			}
			_ = delay.Sleep(ctx, time.Second)
		}
		if device == bmc.Disk {
			return "relying on the firmware's boot order: " + problem.From(failure).Reason, nil
		}
		return "", failure
	}
}
