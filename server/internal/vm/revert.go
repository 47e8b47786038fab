package vm

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/vm/vmkind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/acl"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// Settings saves a VM's hardware in its snapshots, and restores it in a revert (docs/develop/design/storage.md). It implements
// storage.VMSettings.
type Settings struct{ *feature.Host }

// definitionOf returns the resource that declares a VM, if there is one.
func definitionOf(view *state.View, vm *volumerules.VM) (_ definition, ok bool) {
	d := load(view.Resource(vmkind.VM.Ref(vm.Alloc.GetNamespace(), vm.Alloc.GetJob())))
	return d, d.r != nil && d.r.GetDeleteTime() == nil && taskName(d.resolved.GetId()) == vm.Task.GetName()
}

// hardware returns the settings that a snapshot saves, with the size's values and the implied disks and network.
func (d definition) hardware() *berthv1.VM {
	spec, size := d.spec, d.resources()
	h := &berthv1.VM{
		Size: d.resolved.GetSizeName(), Cpus: size.GetCpus(), MemoryMib: size.GetMemoryMib(), Gpus: size.GetGpus(), GpuModel: size.GetGpuModel(),
		MaxCpus: spec.GetMaxCpus(), MaxMemoryMib: spec.GetMaxMemoryMib(), Os: spec.GetOs(), Firmware: spec.GetFirmware(), Tpm: spec.GetTpm(), Boot: spec.GetBoot(),
		Networks: d.networks(), Nats: spec.GetNats(), CpuModel: spec.GetCpuModel(), Nested: spec.GetNested(),
	}
	if d.resolved.GetBalloon() {
		h.Balloon = new(true)
	}
	for _, disk := range d.qemuDisks() {
		block := spec.Disk(disk.GetName())
		h.Disks = append(h.Disks, &berthv1.VMDisk{Name: disk.GetName(), Volume: block.GetVolume(), ReadOnly: block.GetReadOnly(), Bus: block.GetBus(), BootOrder: block.GetBootOrder()})
	}
	return h
}

// Save implements storage.VMSettings.
func (Settings) Save(view *state.View, vm *volumerules.VM) ([]byte, error) {
	if d, ok := definitionOf(view, vm); ok {
		settings := d.hardware()
		settings.HardwareVersion, settings.MachineVersion = d.versionsWith(vm.Alloc.VMHardware(vm.Task.GetName()))
		return proto.Marshal(settings)
	}
	return nil, nil
}

// reverter builds the spec and the volumes that a VM has after a revert.
type reverter struct {
	definition
	view       *state.View
	snapshot   *berthv1.VolumeSnapshot
	then, next *berthv1.VM
	after      *volumerules.VM
}

// Revert implements storage.VMSettings.
func (Settings) Revert(view *state.View, vm *volumerules.VM, s *berthv1.VolumeSnapshot) *volumerules.VM {
	d, ok := definitionOf(view, vm)
	then := &berthv1.VM{}
	if saved := s.GetVm().GetSettings(); !ok || s.GetVm().GetTask() != vm.Task.GetName() || len(saved) == 0 || proto.Unmarshal(saved, then) != nil {
		return vm
	}
	after := &volumerules.VM{Alloc: vm.Alloc, Group: vm.Group, Task: vm.Task, Reverted: &volumerules.Reverted{Revision: d.r.GetSpecRevision(), VMID: d.resolved.GetId()}}
	x := reverter{d, view, s, then, proto.CloneOf(d.spec), after}
	x.next.MaxCpus, x.next.MaxMemoryMib = then.GetMaxCpus(), then.GetMaxMemoryMib()
	x.next.Os, x.next.Firmware, x.next.Tpm, x.next.Boot = then.GetOs(), then.GetFirmware(), then.GetTpm(), then.GetBoot()
	x.revertVersions(vm.Alloc.VMHardware(vm.Task.GetName()))
	x.revertSize()
	x.revertNetworks()
	x.revertDisks(vm)
	if x.resolved.GetDefaultNetwork() == "" || len(x.next.GetNetworks()) > 0 { // otherwise the default network stays
		for _, n := range d.networks() {
			if !slices.ContainsFunc(x.next.GetNetworks(), func(kept *berthv1.VMNetwork) bool { return kept.GetName() == n.GetName() }) {
				after.Reverted.RemovedNetworks = append(after.Reverted.RemovedNetworks, n.GetName())
			}
		}
	}
	if !proto.Equal(x.next, d.spec) {
		after.Reverted.Spec = x.next
	}
	if changed := x.changedSettings(); len(changed) > 0 {
		x.warn("these settings return to the snapshot's: %s", strings.Join(changed, ", "))
	}
	return after
}

// changedSettings names the settings that get another value. It omits those that the spec only states differently,
// such as a number of vCPUs that now follows from the size.
func (x reverter) changedSettings() (names []string) {
	then, now, old, next := x.then.ProtoReflect(), x.hardware().ProtoReflect(), x.spec.ProtoReflect(), x.next.ProtoReflect()
	for fields, i := then.Descriptor().Fields(), 0; i < fields.Len(); i++ {
		if f := fields.Get(i); !next.Get(f).Equal(old.Get(f)) && !then.Get(f).Equal(now.Get(f)) {
			names = append(names, strings.TrimSuffix(f.TextName(), "_mib"))
		}
	}
	return names
}

func (x reverter) warn(format string, args ...any) {
	x.after.Reverted.Warnings = append(x.after.Reverted.Warnings, fmt.Sprintf(format, args...))
}

// revertSize names the snapshot's size, and overrides the values in which that size now differs.
func (x reverter) revertSize() {
	then, next, now := x.then, x.next, x.resources()
	if now.GetCpus() == then.GetCpus() && now.GetMemoryMib() == then.GetMemoryMib() && now.GetGpus() == then.GetGpus() && now.GetGpuModel() == then.GetGpuModel() {
		return
	}
	base := x.resolved.GetSize()
	if named := sizeNamed(x.view, then.GetSize()); named != nil && then.GetSize() != x.resolved.GetSizeName() {
		next.Size, base = then.GetSize(), named
	}
	next.Cpus, next.MemoryMib = unless(then.GetCpus(), base.GetCpus()), unless(then.GetMemoryMib(), base.GetMemoryMib())
	next.Gpus, next.GpuModel = unless(then.GetGpus(), base.GetGpus()), unless(then.GetGpuModel(), base.GetGpuModel())
}

// unless returns value, or zero if it equals the default.
func unless[T comparable](value, byDefault T) (zero T) {
	if value == byDefault {
		return zero
	}
	return value
}

// revertNetworks keeps the security groups of the remaining networks, so that a revert reopens no port.
func (x reverter) revertNetworks() {
	now, then := x.networks(), x.then.GetNetworks()
	for _, n := range then {
		if i := slices.IndexFunc(now, func(other *berthv1.VMNetwork) bool { return other.GetName() == n.GetName() }); i >= 0 {
			n.SecurityGroups = now[i].GetSecurityGroups()
		}
	}
	switch {
	case slices.EqualFunc(now, then, func(a, b *berthv1.VMNetwork) bool { return proto.Equal(a, b) }):
	case len(then) == 0 && x.spec.GetPublicIp():
		x.warn("the VM keeps its networks, which its public IP needs")
	default:
		x.next.Networks, x.next.Nats = then, x.then.GetNats()
		x.leaveNetworks(x.view, x.next)
	}
}

// revertDisks removes the disks that were added since the snapshot, and brings back those that were removed.
func (x reverter) revertDisks(vm *volumerules.VM) {
	now := x.hardware()
	x.next.Disks = slices.DeleteFunc(x.next.Disks, func(d *berthv1.VMDisk) bool {
		removed := x.then.Disk(d.GetName()) == nil
		if removed {
			x.remove(d)
		}
		return removed
	})
	replaced := map[string]bool{}
	var returning volumerules.VM
	for _, then := range x.then.GetDisks() {
		name, current := then.GetName(), now.Disk(then.GetName())
		part, v := x.partOf(name)
		block := cmp.Or(x.next.Disk(name), &berthv1.VMDisk{Name: name})
		switch {
		case current != nil && part == nil && current.GetVolume() == then.GetVolume():
		case current != nil && v != nil && v.GetName() == cmp.Or(current.GetVolume(), x.volumeName(name)):
		default:
			if block = x.returning(then, part, v); block == nil && current != nil && volumerules.Deleted(v) && volumerules.Name(v) == x.volumeName(name) {
				x.warn("the snapshot's disk %s stays in the recycle bin; to get it back, remove the current disk %s first", name, name)
				continue
			} else if block == nil {
				x.warn("the snapshot's disk %s cannot return, because its volume is gone, in use or on another host", name)
				continue
			}
			if replaced[name] = true; current != nil {
				x.remove(current)
			}
			if vm.Alloc.Dormant() {
				x.warn("disk %s is attached again", name)
			} else { // the driver boots the VM from its current devices, before the job changes
				x.warn("disk %s is attached again, but only after the guest has booted (to avoid that, stop the VM first)", name)
			}
			if part != nil {
				returning.Volumes, returning.Parts = append(returning.Volumes, v), append(returning.Parts, part)
				x.after.Reverted.Returning = append(x.after.Reverted.Returning, part.GetVolumeId())
			}
		}
		block.Bus, block.BootOrder = then.GetBus(), then.GetBootOrder()
		if i := slices.IndexFunc(x.next.Disks, func(d *berthv1.VMDisk) bool { return d.GetName() == name }); i >= 0 {
			x.next.Disks[i] = block
		} else if replaced[name] || block.GetBus() != "" {
			x.next.Disks = append(x.next.Disks, block)
		}
	}
	for i, p := range vm.Parts {
		if name := p.GetDisk(); name == "" || x.then.Disk(name) != nil && !replaced[name] {
			x.after.Volumes, x.after.Parts = append(x.after.Volumes, vm.Volumes[i]), append(x.after.Parts, p)
		}
	}
	x.after.Volumes, x.after.Parts = append(x.after.Volumes, returning.Volumes...), append(x.after.Parts, returning.Parts...)
}

// remove records that the VM loses a disk.
func (x reverter) remove(d *berthv1.VMDisk) {
	if r := x.after.Reverted; d.GetName() != vmkind.RootDisk {
		r.RemovedDisks = append(r.RemovedDisks, d.GetName())
	}
	if d.GetVolume() != "" {
		x.warn("disk %s is detached; volume %s keeps its data", d.GetName(), d.GetVolume())
	} else {
		x.warn("disk %s goes to the recycle bin, as volume %s", d.GetName(), x.volumeName(d.GetName()))
	}
}

// partOf returns a disk's part of the snapshot, which a read-only disk lacks, and its volume if that still exists.
func (x reverter) partOf(disk string) (*berthv1.VMSnapshotVolume, *berthv1.Volume) {
	for _, p := range x.snapshot.GetVm().GetVolumes() {
		if p.GetDisk() == disk {
			return p, volumerules.VolumeOfPart(x.view, x.r.GetNamespace(), p)
		}
	}
	return nil, nil
}

// returning returns the block that attaches a disk of the snapshot again, or nil if that is impossible.
func (x reverter) returning(then *berthv1.VMDisk, part *berthv1.VMSnapshotVolume, v *berthv1.Volume) *berthv1.VMDisk {
	namespace, own := x.r.GetNamespace(), x.volumeName(then.GetName())
	block := proto.CloneOf(then)
	if part != nil {
		held := volumerules.SnapshotOf(v, x.snapshot.GetName())
		if held.GetVm().GetId() != x.snapshot.GetVm().GetId() || held.GetMissing() || v.GetStatus() != berthv1.Volume_ready ||
			len(v.GetState().GetWriters()) > 0 || cmp.Or(v.GetNodeId(), x.after.Alloc.GetNodeId()) != x.after.Alloc.GetNodeId() {
			return nil
		}
		inBin := volumerules.Deleted(v) && then.GetVolume() == "" && volumerules.Find(x.view, namespace, own) == nil
		if volumerules.Name(v) == own && (inBin || v.GetState().GetVmId() == x.resolved.GetId()) {
			block.Volume, block.SizeMib, block.Pool, block.Encrypted = "", v.GetSpec().GetSizeMib(), v.GetSpec().GetPool(), v.GetSpec().GetEncrypted()
			return block
		}
		if block.Volume = v.GetName(); volumerules.Deleted(v) {
			return nil
		}
	}
	if checkAttachable(x.view, namespace, x.r.GetName(), x.view.Node(x.after.Alloc.GetNodeId()), block) != nil {
		return nil
	}
	return block
}

// returningKey is the context key of Reverted.Returning in the dry run of Admit.
type returningKey struct{}

// Admit implements storage.VMSettings.
func (s Settings) Admit(ctx context.Context, vm *volumerules.VM) error {
	if p := s.obstacle(ctx, vm); p != nil {
		return problem.New(p.Kind, "disks_only", "cannot restore the snapshot's settings: %s", p.Reason).
			WithRemedy("fix that, or keep the current settings with %s", problem.Flag("disks-only"))
	}
	return nil
}

// obstacle returns why the caller cannot apply a VM's reverted settings, or nil.
func (s Settings) obstacle(ctx context.Context, vm *volumerules.VM) *problem.Error {
	if vm.Reverted == nil || vm.Reverted.Spec == nil {
		return nil
	}
	var err error
	if namespace := vm.Alloc.GetNamespace(); rpc.PermissionsOf(ctx).Allows(acl.Submit, namespace) {
		_, err = s.Core.SetResource(context.WithValue(ctx, returningKey{}, vm.Reverted.Returning), &berthv1.SetResourceRequest{
			Kind: vmkind.VM.Name, Namespace: namespace, Name: vm.Alloc.GetJob(), Spec: resource.Encode(vm.Reverted.Spec), DryRun: true,
		})
	} else {
		err = problem.New(problem.Denied, "", "the token lacks the capability submit")
	}
	if err == nil {
		return nil
	}
	return problem.From(feature.FirstCause(err))
}

// Restore returns the VM with the versions and the CPU of a backup. It fails unless the caller may apply them.
func (s Settings) Restore(ctx context.Context, vm *volumerules.VM, b *berthv1.Backup) (*volumerules.VM, error) {
	view := s.Store.View()
	d, ok := definitionOf(view, vm)
	if !ok || !b.GetJob().OwnedByVM() || b.GetResource() == nil {
		return vm, nil
	}
	saved := load(b.GetResource())
	x := reverter{definition: d, view: view, then: saved.hardware(), next: proto.CloneOf(d.spec)}
	x.then.HardwareVersion, x.then.MachineVersion = saved.versionsWith(nil)
	x.revertVersions(nil) // the driver restores the versions that no definition pins
	if proto.Equal(x.next, d.spec) {
		return vm, nil
	}
	after := *vm
	after.Reverted = &volumerules.Reverted{Spec: x.next, Revision: d.r.GetSpecRevision(), VMID: d.resolved.GetId()}
	if p := s.obstacle(ctx, &after); p != nil {
		return nil, problem.New(p.Kind, "id", "cannot restore the backup's virtual hardware: %s", p.Reason).
			WithRemedy("fix that, or restore a copy with %s -backup", problem.Command("berth vm clone"))
	}
	return &after, nil
}

// Redefine writes the spec of a revert, unless the VM has changed since the revert began. It returns an error
// only if the write must be repeated.
func (s Settings) Redefine(ctx context.Context, namespace string, op *berthv1.VMOperation) error {
	view, ref := s.Store.View(), vmkind.VM.Ref(namespace, op.GetSnapshot().GetJob())
	stored := view.Resource(ref)
	if stored.GetSpecRevision() != op.GetSpecRevision() {
		return nil
	}
	set, err := revertedSpec(view, stored, op.GetSpec())
	if err == nil {
		var result fsm.Result
		if result, err = s.Proposer(ctx, fsm.NewEntry(time.Now(), func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_ResourceChanged{ResourceChanged: &berthv1.ResourceChanged{
				Ref: ref, Check: true, CheckRevision: op.GetSpecRevision(), Change: &berthv1.ResourceChanged_Set{Set: set},
			}}
		})); err != nil && problem.KindOf(err) != problem.Invalid {
			return err
		}
		err = cmp.Or(err, result.Err)
	}
	if err != nil {
		s.Log.Warn("a reverted VM keeps its settings", "namespace", namespace, "vm", ref.GetName(), "error", err)
	}
	return nil
}

// revertedSpec resolves VMOperation.spec, which Admit has checked.
func revertedSpec(view *state.View, stored *berthv1.Resource, encoded []byte) (*berthv1.ResourceSpecSet, error) {
	spec, next := &berthv1.VM{}, proto.CloneOf(stored)
	if err := proto.Unmarshal(encoded, spec); err != nil {
		return nil, err
	}
	spec.UserData = vmkind.VM.Spec(stored).GetUserData()
	next.Spec = resource.Encode(spec)
	if _, err := newResolver(&feature.Write{View: view, Stored: stored, Next: next}, load(stored)).run(); err != nil {
		return nil, err
	}
	set := &berthv1.ResourceSpecSet{Spec: next.GetSpec(), Resolved: next.GetResolved(), Finalizers: vmkind.VM.Controllers, ByTenant: stored.GetByTenant()}
	refs, err := vmkind.VM.Check(spec)
	for _, r := range refs {
		set.References = append(set.References, resource.Lookup(r.Kind).About().Ref(stored.GetNamespace(), r.Name))
	}
	return set, err
}
