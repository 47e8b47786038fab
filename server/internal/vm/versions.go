package vm

import (
	"cmp"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/vm/platform"
)

// The versions of a VM's hardware are part of its definition, so that they reach its clones, backups and replicas
// even if it has no state volume. A VM of an earlier release has none: its host records and reports them.

// versions pins the versions of a new VM, and applies an upgrade.
func (x resolver) versions() error {
	spec, resolved := x.spec, x.resolved
	if _, version := berthv1.SplitMachineType(spec.GetMachineVersion()); version != "" {
		return problem.New(problem.Invalid, "machine_version", "%.40q is a machine type, not a version", spec.GetMachineVersion()).WithRemedy("use %.40q", version)
	}
	upgrades := spec.GetMachineVersion() != "" && spec.GetMachineVersion() != resolved.GetMachineVersion()
	if x.isNew() || upgrades {
		hosts := platform.Survey(x.View).In(cmp.Or(spec.GetNodePool(), "default"), resolved.GetArch())
		if upgrades && hosts.Lack(spec.GetMachine(), spec.GetMachineVersion()) {
			return problem.New(problem.Invalid, "machine_version", "no host of the node pool has machine version %.40q", spec.GetMachineVersion()).
				WithRemedy("the newest version that all of them have is %q", hosts.MachineVersion(spec.GetMachine()))
		}
		if x.isNew() && x.View.FeatureLevel() >= berthv1.VMHardwareLevel && hosts.HardwareVersion() > berthv1.OriginalHardware {
			resolved.HardwareVersion, resolved.MachineVersion = hosts.HardwareVersion(), hosts.MachineVersion(spec.GetMachine())
		}
	}
	resolved.HardwareVersion = cmp.Or(spec.GetHardwareVersion(), resolved.GetHardwareVersion())
	resolved.MachineVersion = cmp.Or(spec.GetMachineVersion(), resolved.GetMachineVersion())
	return nil
}

// versionsWith returns the VM's versions. reported, which may be nil, provides those that are not pinned.
func (d definition) versionsWith(reported *berthv1.VMHardware) (hardware uint32, machine string) {
	return cmp.Or(d.resolved.GetHardwareVersion(), reported.GetVersion(), berthv1.OriginalHardware),
		cmp.Or(d.resolved.GetMachineVersion(), reported.MachineVersion())
}

// revertVersions returns to the snapshot's versions. Snapshots of earlier releases have the original hardware.
func (x reverter) revertVersions(reported *berthv1.VMHardware) {
	if x.view.FeatureLevel() < berthv1.VMHardwareLevel { // a definition cannot have versions yet
		return
	}
	hardware, machine := x.versionsWith(reported)
	if then := cmp.Or(x.then.GetHardwareVersion(), berthv1.OriginalHardware); then != hardware {
		x.next.HardwareVersion = then
	}
	if then := x.then.GetMachineVersion(); then != "" && then != machine {
		x.next.MachineVersion = then
	}
	x.next.CpuModel, x.next.Nested = x.then.GetCpuModel(), x.then.GetNested()
	if then := x.then.GetBalloon(); then != x.resolved.GetBalloon() {
		x.next.Balloon = &then
	}
}

// pinVersions makes a copy keep the versions that the original's host has reported, unless its definition has them.
func (o *origin) pinVersions(view *state.View, reported *berthv1.VMHardware) error {
	if reported == nil || view.FeatureLevel() < berthv1.VMHardwareLevel {
		return nil
	}
	if o.resource != nil {
		d := load(o.resource)
		resolved := proto.CloneOf(d.resolved)
		resolved.HardwareVersion, resolved.MachineVersion = d.versionsWith(reported)
		o.resource = proto.CloneOf(o.resource)
		o.resource.Resolved = resource.Encode(resolved)
		return nil
	}
	task, config := o.job.GroupNamed(o.group).TaskNamed(o.task), &berthv1.QemuConfig{}
	if err := resource.Decode(task.GetConfig(), config); err != nil || task == nil {
		return err
	}
	config.HardwareVersion = cmp.Or(config.GetHardwareVersion(), reported.GetVersion())
	config.MachineVersion = cmp.Or(config.GetMachineVersion(), reported.MachineVersion())
	task.Config = resource.Encode(config)
	return nil
}
