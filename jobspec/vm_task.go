package jobspec

import (
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/jobspec/internal/schema"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// vmDefaults raises the default kill_timeout, so that a guest has time to shut down. A
// self-fencing group keeps the schema default, because a longer kill_timeout would delay failover,
// and changing the value would replace existing allocations.
func vmDefaults(g *berthv1.Group, t *berthv1.Task) {
	fenced := g.GetStateful() != nil && g.GetOnDisconnect().GetStopAfter().AsDuration() > 0
	if t.GetKillTimeout() == nil && !fenced {
		t.KillTimeout = durationpb.New(berthv1.DefaultVMShutdownTimeout)
	}
}

// vmWarnings reports process settings that do not apply to a VM. Default values are not
// reported, because canonical jobs always contain them.
func vmWarnings(t *berthv1.Task) (warnings []string) {
	defaults := &berthv1.Task{}
	fill(schema.Of(defaults.ProtoReflect().Descriptor()), defaults.ProtoReflect())
	if t.GetUser() != "" {
		warnings = append(warnings, "user has no effect on a VM: set agent.qemu.user for the QEMU process, or cloud_init.user for the guest")
	}
	if pids := t.GetResources().GetPids(); pids != 0 && pids != defaults.GetResources().GetPids() {
		warnings = append(warnings, "resources.pids has no effect on a VM: limit processes inside the guest")
	}
	if signal := t.GetKillSignal(); signal != "" && signal != defaults.GetKillSignal() {
		warnings = append(warnings, `kill_signal has no effect on a VM, which is stopped with the ACPI power button: set kill_timeout = "0s" to power it off immediately`)
	}
	return append(warnings, guestMountWarnings(t)...)
}
