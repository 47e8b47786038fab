package conductor

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/berthd/berth/agent/internal/metal/bmc"
	"github.com/berthd/berth/agent/internal/metal/netboot"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// bmcTimeout bounds a step that only talks to the BMC. It is long enough for a BMC to restart.
	bmcTimeout   = 2 * time.Minute
	fetchTimeout = 2 * time.Hour
	// diskTimeout bounds writing and erasing while they make progress. Erasing a large disk takes days.
	diskTimeout         = 7 * 24 * time.Hour
	defaultReadyTimeout = 20 * time.Minute
)

// plan returns the steps of the operation.
func (o *operation) plan() []step {
	if err := o.checkSwitch(); err != nil {
		return []step{failingStep(err)}
	}
	powerOff := step{name: "power off", timeout: bmcTimeout, run: o.powerOff}
	stopRamdisk := step{name: "stop ramdisk", timeout: bmcTimeout, run: o.stopRamdisk, checkpoint: true}
	switch o.kind() {
	case berthv1.MachineOperation_verify:
		return []step{{name: "log in to BMC", timeout: bmcTimeout, run: o.verify}}
	case berthv1.MachineOperation_power_off:
		powerOff.checkpoint = true
		return append(o.shutDownSteps(), powerOff)
	case berthv1.MachineOperation_fence:
		return []step{{name: "power off", timeout: bmcTimeout, run: o.fence}}
	case berthv1.MachineOperation_boot:
		if o.machine.GetOperation().GetRestart() {
			return slices.Concat([]step{powerOff}, o.toSystem(), o.diskBootSteps())
		}
		return append(o.toSystem(), o.diskBootSteps()...)
	case berthv1.MachineOperation_inspect:
		return append(o.ramdiskSteps(), o.orderStep("inspect", o.inspect, false), stopRamdisk)
	case berthv1.MachineOperation_clean:
		return append(o.ramdiskSteps(), o.orderStep("clean disks", o.clean, true), stopRamdisk)
	case berthv1.MachineOperation_rescue:
		return append(o.ramdiskSteps(), o.orderStep("start shell", o.rescue, false))
	case berthv1.MachineOperation_deploy:
		return o.deploySteps(stopRamdisk)
	}
	return []step{failingStep(problem.New(problem.Unsupported, "", "the conductor does not support operation %s", o.kind()).WithRemedy("upgrade the conductor"))}
}

// shutDownSteps returns the steps that let a running OS unmount its disks before the power is cut.
func (o *operation) shutDownSteps() []step {
	grace := o.machine.GetOperation().GetGrace().AsDuration()
	if grace <= 0 {
		return nil
	}
	return []step{{name: "shut down", timeout: grace, run: o.shutDown}}
}

// resetSteps returns the steps that leave a machine off and on the provisioning network.
func (o *operation) resetSteps() []step {
	return slices.Concat(o.shutDownSteps(), []step{{name: "power off", timeout: bmcTimeout, run: o.powerOff}}, o.toProvisioning())
}

func failingStep(cause error) step {
	return step{name: "prepare", timeout: bmcTimeout, run: func(context.Context) (string, error) { return "", cause }}
}

// checkBoot returns why the machine cannot boot a kernel from this conductor, or nil.
func (o *operation) checkBoot() error {
	switch {
	case len(o.c.cfg.Networks) == 0:
		return problem.New(problem.Unsupported, "", "the conductor has no provisioning network").
			WithRemedy(`add a network block to agent.metal in the conductor's configuration`)
	case o.mac() == "":
		return problem.New(problem.Invalid, "", "the machine has no boot MAC address").WithRemedy("set it with berth machine enroll -update -boot-mac MAC")
	case o.usesMedia() && o.installer() != nil:
		return problem.New(problem.Unsupported, "", "an installer cannot boot from virtual media").WithRemedy("use an image in the job")
	case !o.usesMedia() && !slices.ContainsFunc(o.c.cfg.Networks, func(n netboot.Network) bool { return !n.DisableDHCP }):
		return problem.New(problem.Unsupported, "", "PXE needs DHCP, which is disabled on all of the conductor's networks").
			WithRemedy("run berth machine enroll -update -boot-method virtual-media")
	}
	return nil
}

// netbootSteps returns the steps that power off a machine in any state, and then netboot a kernel.
func (o *operation) netbootSteps() []step {
	if err := o.checkBoot(); err != nil {
		return []step{failingStep(err)}
	}
	// An installer may write to any disk as soon as it can boot.
	timeout, installer := o.c.cfg.BootTimeout, o.installer() != nil
	return append(o.resetSteps(), []step{
		{name: "boot device pxe", timeout: bmcTimeout, run: o.setBoot(bmc.Network)},
		{name: "power on", timeout: bmcTimeout, run: o.powerOn, armed: true, bound: true, writes: installer},
		{name: "DHCP", timeout: timeout, run: o.awaitNetboot(netboot.Offered), armed: true, bound: true},
		{name: "load kernel", timeout: timeout, run: o.awaitNetboot(netboot.Loaded), armed: true, bound: true},
	}...)
}

func (o *operation) ramdiskSteps() []step {
	if o.usesMedia() && o.checkBoot() == nil {
		return o.mediaSteps()
	}
	return append(o.netbootSteps(), step{name: "ramdisk", timeout: o.c.cfg.BootTimeout, run: o.awaitRamdisk, armed: true, bound: true})
}

func (o *operation) orderStep(name string, run func(context.Context) (string, error), writes bool) step {
	return step{name: name, timeout: diskTimeout, run: run, bound: true, writes: writes}
}

func (o *operation) diskBootSteps() []step {
	return []step{
		{name: "boot device disk", timeout: bmcTimeout, run: o.setBoot(bmc.Disk), checkpoint: true},
		{name: "boot from disk", timeout: bmcTimeout, run: o.powerOn},
	}
}

func (o *operation) deploySteps(stopRamdisk step) []step {
	if err := o.checkConfigDrive(); err != nil {
		return []step{failingStep(err)}
	}
	steps := []step{{name: "fetch image", timeout: fetchTimeout, run: o.fetch}}
	if o.installer() != nil {
		// Set the boot device to disk while the installer runs, so that its reboot starts the new
		// OS.
		steps = slices.Concat(steps, o.netbootSteps(), o.diskBootSteps()[:1])
	} else {
		steps = slices.Concat(steps, o.ramdiskSteps(), []step{o.orderStep("write image", o.writeImage, true), stopRamdisk}, o.toSystem(), o.diskBootSteps())
	}
	if !o.phonesHome() {
		return steps
	}
	// Once the machine has this conductor's URL, no other conductor can receive the phone-home
	// call.
	for i := slices.IndexFunc(steps, func(s step) bool { return s.bound }); i > 0 && i < len(steps); i++ {
		steps[i].bound = true
	}
	// The step is final: the OS may be running but unable to call, so it must not be reinstalled.
	timeout := cmp.Or(o.order.GetConfig().GetReadyTimeout().AsDuration(), defaultReadyTimeout)
	return append(steps, step{name: "phone home", timeout: timeout, run: o.awaitPhoneHome, bound: true, final: true})
}

// installer returns the third-party installer that the operation boots, or nil.
func (o *operation) installer() *berthv1.MetalNetboot {
	if o.kind() != berthv1.MachineOperation_deploy {
		return nil
	}
	return o.order.GetConfig().GetNetboot()
}

func (o *operation) phonesHome() bool { return o.order.GetConfig().GetReady() == "phone-home" }
