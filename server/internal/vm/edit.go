package vm

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/vm/vmkind"
	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
)

func (s *service) EditVM(ctx context.Context, q *berthv1.EditVMRequest) (resp *berthv1.EditVMResponse, err error) {
	err = problem.RetryStale(func() (err error) {
		resp, err = s.editOnce(ctx, proto.CloneOf(q))
		return err
	})
	return resp, err
}

// editOnce applies an edit to the VM's current definition. It fails if that changes meanwhile.
func (s *service) editOnce(ctx context.Context, q *berthv1.EditVMRequest) (*berthv1.EditVMResponse, error) {
	view := s.Store.View()
	r, i, err := find(view, rpc.NamespaceOf(q), q.GetName())
	if err = cmp.Or(err, checkEdit(view, q)); err != nil {
		return nil, err
	}
	for _, n := range q.GetSetNetworks() {
		if err := checkUnheld(view, rpc.NamespaceOf(q), cmp.Or(r.GetName(), i.job.GetName()), attachmentOf(n)); err != nil {
			return nil, err
		}
	}
	if r != nil {
		return s.editResource(ctx, view, load(r), q)
	}
	return s.editJob(ctx, view, i, q)
}

// checkEdit validates the parts of an edit that mean the same for both sorts of VM.
func checkEdit(view *state.View, q *berthv1.EditVMRequest) error {
	parts := &berthv1.VM{Boot: q.GetBoot(), Power: q.GetPower(), Cpus: q.GetCpus(), MemoryMib: q.GetMemoryMib(), Disks: q.GetAddDisks(), Networks: q.GetSetNetworks()}
	if err := cmp.Or(problem.Join(problem.Invalid, "the edit has several problems", jobspec.ValidateMessage(parts, "vm")), vmkind.VM.Validate(parts)); err != nil {
		return err
	}
	switch {
	case q.GetSize() != "" && sizeNamed(view, q.GetSize()) == nil:
		return problem.New(problem.NotFound, "size", "size %.80q not found", q.GetSize()).
			WithRemedy("use %s, or one from berth get vm_size", strings.Join(slices.Sorted(maps.Keys(vmkind.BuiltinVMSizes)), ", "))
	case slices.Contains(q.GetRemoveDisks(), vmkind.RootDisk) && !slices.ContainsFunc(q.GetAddDisks(), func(d *berthv1.VMDisk) bool { return d.GetName() == vmkind.RootDisk }):
		return problem.New(problem.Invalid, "remove_disks", "the root disk cannot be removed").WithRemedy("delete the VM instead")
	case slices.Contains(slices.Collect(maps.Values(q.GetGrowDisks())), 0):
		return problem.New(problem.Invalid, "grow_disks", "a disk needs a size")
	}
	for _, d := range q.GetAddDisks() {
		if slices.Contains(q.GetRemoveDisks(), d.GetName()) && d.GetVolume() == "" {
			return problem.New(problem.Invalid, "add_disks", "only an existing volume can replace disk %s in one edit", d.GetName()).WithRemedy("remove the disk first")
		}
	}
	return nil
}

func errNoDisk(field, name string) error {
	return problem.New(problem.NotFound, field, "the VM has no disk %.80q", name)
}

func errDiskExists(name string) error {
	return problem.New(problem.Exists, "add_disks", "the VM already has a disk %q", name).WithRemedy("choose another name")
}

// proceeds reports whether a checked edit is to be written. It refuses a restart that the caller has not allowed.
func proceeds(q *berthv1.EditVMRequest, resp *berthv1.EditVMResponse) (bool, error) {
	if resp.GetRestarts() && !q.GetAllowRestart() && !q.GetDryRun() {
		return false, problem.New(problem.Conflict, "allow_restart", "the change needs a restart of the VM").WithRemedy("allow the restart, or stop the VM first")
	}
	return !q.GetDryRun() && !resp.GetUnchanged(), nil
}

func (s *service) editResource(ctx context.Context, view *state.View, d definition, q *berthv1.EditVMRequest) (*berthv1.EditVMResponse, error) {
	spec, err := editSpec(d, q)
	if err != nil {
		return nil, err
	}
	d.leaveNetworks(view, spec)
	for _, disk := range q.GetAddDisks() { // a dry run of the resource only warns of a missing volume
		if disk.GetVolume() != "" {
			if err := checkAttachable(view, d.r.GetNamespace(), d.r.GetName(), nil, disk); err != nil {
				return nil, err
			}
		}
	}
	set := &berthv1.SetResourceRequest{
		Kind: d.r.GetKind(), Namespace: d.r.GetNamespace(), Name: d.r.GetName(), Spec: resource.Encode(spec),
		Check: true, CheckRevision: d.r.GetSpecRevision(), DryRun: true,
	}
	plan, err := s.Core.SetResource(ctx, set)
	if err != nil {
		return nil, err
	}
	resp := &berthv1.EditVMResponse{Unchanged: plan.GetUnchanged(), Restarts: plan.GetRestarts(), Warnings: append(plan.GetWarnings(), d.natWarnings(q.GetSetNetworks())...)}
	write, err := proceeds(q, resp)
	if set.DryRun = false; write {
		_, err = s.Core.SetResource(ctx, set)
	}
	return resp, err
}

// editSpec returns a VM's spec after an edit.
func editSpec(d definition, q *berthv1.EditVMRequest) (*berthv1.VM, error) {
	spec := proto.CloneOf(d.spec)
	if q.GetSize() != "" {
		spec.Size, spec.Cpus, spec.MemoryMib, spec.Gpus, spec.GpuModel = q.GetSize(), 0, 0, 0, ""
	}
	spec.Cpus, spec.MemoryMib, spec.Boot = cmp.Or(q.GetCpus(), spec.GetCpus()), cmp.Or(q.GetMemoryMib(), spec.GetMemoryMib()), cmp.Or(q.GetBoot(), spec.GetBoot())
	spec.CpuModel, spec.Nested = *cmp.Or(q.CpuModel, &spec.CpuModel), *cmp.Or(q.Nested, &spec.Nested)
	spec.MachineVersion, spec.HardwareVersion = cmp.Or(q.GetMachineVersion(), spec.GetMachineVersion()), cmp.Or(q.GetHardwareVersion(), spec.GetHardwareVersion())
	spec.Balloon = cmp.Or(q.Balloon, spec.Balloon)
	spec.Iso, spec.Power = *cmp.Or(q.Iso, &spec.Iso), *cmp.Or(q.Power, &spec.Power)
	spec.Protected, spec.Backup = *cmp.Or(q.Protected, &spec.Protected), editBackup(spec.GetBackup(), q)
	if spec.PublicIp = *cmp.Or(q.PublicIp, &spec.PublicIp); !spec.GetPublicIp() {
		spec.PublicAddress, spec.ExternalNetwork = "", ""
	}
	if len(q.GetSetNetworks())+len(q.GetRemoveNetworks()) > 0 {
		networks, err := editList(d.networks(), d.withHardware(q.GetSetNetworks()), q.GetRemoveNetworks(), (*berthv1.VMNetwork).GetName)
		if err != nil {
			return nil, err
		}
		if spec.Networks, spec.Nats = networks, nil; len(networks) == 0 && d.resolved.GetDefaultNetwork() != "" {
			return nil, problem.New(problem.Invalid, "remove_networks", "a VM without other networks stays on network %q", d.resolved.GetDefaultNetwork()).WithRemedy("connect another network")
		}
	}
	return spec, editDisks(d, spec, q)
}

func editBackup(old *berthv1.BackupPolicy, q *berthv1.EditVMRequest) *berthv1.BackupPolicy {
	if q.GetBackup() != nil && proto.Size(q.GetBackup()) == 0 {
		return nil
	}
	return cmp.Or(q.GetBackup(), old)
}

// withHardware completes changed connections with the hardware that the guest knows. An imported guest may
// also depend on its addresses.
func (d definition) withHardware(set []*berthv1.VMNetwork) (all []*berthv1.VMNetwork) {
	replaced, _ := matchNATs(d.spec.GetNats(), set)
	for i, n := range set {
		n = proto.CloneOf(n)
		var old *berthv1.VMNetwork
		if at := slices.IndexFunc(d.networks(), func(o *berthv1.VMNetwork) bool { return o.GetName() == n.GetName() }); at >= 0 {
			old = d.networks()[at]
		} else if nat := replaced[i]; nat != nil {
			old = &berthv1.VMNetwork{Mac: nat.GetMac(), Model: nat.GetModel()}
		}
		n.Model, n.BootOrder = cmp.Or(n.GetModel(), old.GetModel()), cmp.Or(n.GetBootOrder(), old.GetBootOrder())
		if d.resolved.GetOrigin() != nil {
			if n.Mac = cmp.Or(n.GetMac(), old.GetMac()); len(n.GetAddresses()) == 0 {
				n.Addresses = old.GetAddresses()
			}
		}
		all = append(all, n)
	}
	return all
}

// matchNATs returns the NAT interface that each network replaces, or nil, and the interfaces that none replaces.
// A network takes the one with its MAC address, or else the first that is left.
func matchNATs(nats []*berthv1.VMNat, set []*berthv1.VMNetwork) (replaced, left []*berthv1.VMNat) {
	replaced, left = make([]*berthv1.VMNat, len(set)), slices.Clone(nats)
	for i, n := range set {
		if at := slices.IndexFunc(left, func(nat *berthv1.VMNat) bool { return n.GetMac() != "" && strings.EqualFold(nat.GetMac(), n.GetMac()) }); at >= 0 {
			replaced[i] = left[at]
			left = slices.Delete(left, at, at+1)
		}
	}
	for i := range set {
		if replaced[i] == nil && len(left) > 0 {
			replaced[i], left = left[0], left[1:]
		}
	}
	return replaced, left
}

// natWarnings describes the NAT interfaces that the VM loses when it joins networks.
func (d definition) natWarnings(set []*berthv1.VMNetwork) (warnings []string) {
	if len(set) == 0 {
		return nil
	}
	_, left := matchNATs(d.spec.GetNats(), set)
	for _, nat := range left {
		warnings = append(warnings, fmt.Sprintf("NAT interface %s (MAC address %s) is removed, because a VM on a tenant network cannot use NAT", nat.GetName(), cmp.Or(nat.GetMac(), "not fixed")))
	}
	return warnings
}

// editList returns a list of networks without the removed ones, and with those in set replaced or appended.
func editList[T any](list, set []T, remove []string, name func(T) string) ([]T, error) {
	list = slices.Clone(list)
	index := func(wanted string) int {
		return slices.IndexFunc(list, func(item T) bool { return name(item) == wanted })
	}
	for _, removed := range remove {
		at := index(removed)
		if at < 0 {
			return nil, problem.New(problem.NotFound, "remove_networks", "the VM is not connected to network %.80q", removed)
		}
		list = slices.Delete(list, at, at+1)
	}
	for _, item := range set {
		if at := index(name(item)); at >= 0 {
			list[at] = item
		} else {
			list = append(list, item)
		}
	}
	return list, nil
}

func editDisks(d definition, spec *berthv1.VM, q *berthv1.EditVMRequest) error {
	exists := func(name string) bool {
		return name != stateDisk && (spec.Disk(name) != nil || d.resolved.Disk(name) != nil)
	}
	for _, name := range q.GetRemoveDisks() {
		if !exists(name) {
			return errNoDisk("remove_disks", name)
		} else if d.resolved.Disk(name).GetImplied() {
			return problem.New(problem.Invalid, "remove_disks", "disk %s is part of the VM's image, and cannot be removed", name)
		}
		if spec.Disks = slices.DeleteFunc(spec.Disks, func(disk *berthv1.VMDisk) bool { return disk.GetName() == name }); name == vmkind.RootDisk {
			spec.Image = ""
		}
	}
	for _, disk := range q.GetAddDisks() {
		if exists(disk.GetName()) && !slices.Contains(q.GetRemoveDisks(), disk.GetName()) {
			return errDiskExists(disk.GetName())
		}
		spec.Disks = append(spec.Disks, proto.CloneOf(disk))
	}
	for _, name := range slices.Sorted(maps.Keys(q.GetGrowDisks())) {
		switch disk := spec.Disk(name); {
		case !exists(name):
			return errNoDisk("grow_disks", name)
		case disk.GetVolume() != "":
			return problem.New(problem.Invalid, "grow_disks", "disk %s is the volume %s, which the VM does not own", name, disk.GetVolume()).WithRemedy("grow the volume")
		case disk == nil:
			spec.Disks = append(spec.Disks, &berthv1.VMDisk{Name: name, SizeMib: q.GetGrowDisks()[name]})
		default:
			disk.SizeMib = q.GetGrowDisks()[name]
		}
	}
	return nil
}
