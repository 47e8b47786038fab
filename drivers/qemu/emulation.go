package qemu

import (
	"cmp"
	"context"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// checkEmulation refuses to emulate a VM because the host's KVM does not work, unless the operator allows that
// or the VM was already emulated. lastAccel is the accelerator of the VM's last boot, or "".
func (d *Driver) checkEmulation(ctx context.Context, c *berthv1.QemuConfig, lastAccel string) error {
	host := d.host.get(ctx)
	if !d.vmHost(host).LacksKVM() || cmp.Or(c.GetArch(), host.Arch) != host.Arch || lastAccel == berthv1.AccelTCG {
		return nil
	}
	return problem.New(problem.Unavailable, "", "KVM does not work on this node, and emulation is not allowed: %s", host.KVMReason).
		WithRemedy("%s", d.vmHost(host).Remedy())
}
