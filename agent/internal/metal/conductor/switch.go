package conductor

import (
	"context"
	"fmt"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// checkSwitch returns an error if the operation must move a switch port, and this conductor cannot.
func (o *operation) checkSwitch() error {
	switch kind := o.kind(); {
	case o.machine.GetSpec().GetSwitch() == "", o.c.cfg.MovePort != nil:
	case kind == berthv1.MachineOperation_verify, kind == berthv1.MachineOperation_power_off, kind == berthv1.MachineOperation_fence:
	default:
		return problem.New(problem.Unsupported, "", "the machine has a switch port, but the conductor has no switch hook").
			WithRemedy("set agent.metal.switch_hook on every conductor of the zone")
	}
	return nil
}

// toProvisioning returns the steps that move the port of a machine that is off before it netboots.
func (o *operation) toProvisioning() []step {
	return o.moveSteps(o.machine.GetSpec().GetProvisioningVlan(), false)
}

// toSystem returns the steps that move the port before the installed system boots. The disks are
// complete by then, so a retry does not write them again.
func (o *operation) toSystem() []step {
	vlan := o.machine.GetOperation().GetVlan()
	if o.kind() == berthv1.MachineOperation_deploy && vlan == o.machine.GetSpec().GetProvisioningVlan() {
		return nil
	}
	return o.moveSteps(vlan, true)
}

// moveSteps never assumes where the port is, because an earlier move may have been interrupted.
func (o *operation) moveSteps(vlan uint32, checkpoint bool) []step {
	spec, name := o.machine.GetSpec(), "tenant VLAN"
	if spec.GetSwitch() == "" {
		return nil
	}
	if vlan == spec.GetProvisioningVlan() {
		name = "provisioning VLAN"
	}
	return []step{{name: name, timeout: o.c.cfg.SwitchTimeout, checkpoint: checkpoint, run: func(ctx context.Context) (string, error) {
		return fmt.Sprintf("port %s of %s is on VLAN %d", spec.GetSwitchPort(), spec.GetSwitch(), vlan), o.c.cfg.MovePort(ctx, o.machine, vlan)
	}}}
}

// attachment returns the tenant network that a deployment configures, or nil.
func (o *operation) attachment() *berthv1.AttachmentGrant {
	return o.machine.GetOperation().GetInstallation().GetAttachment()
}
