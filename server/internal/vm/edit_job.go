package vm

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/vm/vmkind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// jobEdit applies an edit to a copy of a VM's job.
type jobEdit struct {
	instance
	view   *state.View
	q      *berthv1.EditVMRequest
	config *berthv1.QemuConfig
	// before describes the VM before the edit.
	before *berthv1.VMInfo
	// restored has the volumes of the new disks that restore backups, by disk.
	restored map[string]*berthv1.VolumeSpec
	// grown has the volumes that grow, with their new sizes.
	grown []*berthv1.Volume
}

func (s *service) editJob(ctx context.Context, view *state.View, i instance, q *berthv1.EditVMRequest) (*berthv1.EditVMResponse, error) {
	restored := map[string]*berthv1.VolumeSpec{}
	for _, d := range q.GetAddDisks() {
		if err := authorizeContent(ctx, i.job.GetNamespace(), d); err != nil {
			return nil, err
		} else if d.GetRestore() == "" {
			continue
		}
		spec, err := s.RestoreSpec(ctx, i.job.GetNamespace(), &berthv1.VolumeSpec{Restore: d.GetRestore(), Pool: d.GetPool(), SizeMib: d.GetSizeMib(), Encrypted: d.GetEncrypted()}, d.GetBackupTarget())
		if restored[d.GetName()] = spec; err != nil {
			return nil, aboutDisk(d.GetName(), err)
		}
	}
	e, err := applyEdit(view, i, s.reader(view).ofJob(i), q, restored)
	if err == nil {
		err = s.growVolumes(ctx, e.grown, true)
	}
	if err != nil {
		return nil, err
	}
	job, warnings, err := s.Core.SubmitJob(ctx, e.job, i.job, true)
	if err != nil {
		return nil, err
	}
	resp := &berthv1.EditVMResponse{Unchanged: job == nil && len(e.grown) == 0}
	if job != nil {
		several := scheduler.GroupSize(i.job, i.group) > 1 || onEveryNode(job)
		if e.before.GetState() != berthv1.VMStopped || several {
			if resp.Restarts, resp.Warnings, err = s.effects(ctx, view, job, i.group.GetName()); err != nil {
				return nil, err
			}
		}
		if several {
			warnings = append(warnings, "the change applies to every VM of the group "+i.group.GetName())
		}
		resp.Warnings = append(append(resp.Warnings, warnings...), fmt.Sprintf("running job %s from its file again undoes the change", job.GetName()))
	}
	write, err := proceeds(q, resp)
	if write {
		err = s.growVolumes(ctx, e.grown, false)
	}
	if write && err == nil && job != nil {
		_, _, err = s.Core.SubmitJob(ctx, e.job, i.job, false)
	}
	return resp, err
}

func (s *service) growVolumes(ctx context.Context, grown []*berthv1.Volume, dryRun bool) error {
	for _, v := range grown {
		if err := requireStorage(ctx, v.GetNamespace(), "grow_disks"); err != nil {
			return err
		}
		if !dryRun {
			if err := s.LimitShare(ctx, v.GetNamespace()); err != nil {
				return err
			}
		}
		if err := s.ChangeVolume(ctx, volumerules.Stored(s.Store.View(), v), v.GetSpec(), dryRun); err != nil {
			return err
		}
	}
	return nil
}

func applyEdit(view *state.View, i instance, before *berthv1.VMInfo, q *berthv1.EditVMRequest, restored map[string]*berthv1.VolumeSpec) (*jobEdit, error) {
	switch {
	case q.CpuModel != nil || q.Nested != nil || q.Balloon != nil || q.GetMachineVersion() != "" || q.GetHardwareVersion() != 0:
		return nil, problem.New(problem.Unsupported, "name", "the CPU model, nesting and hardware versions of a job's VM cannot be edited").
			WithRemedy("set cpu.model, cpu.nested, balloon, machine_version or hardware_version in the job's config")
	case i.job.GetStopped():
		return nil, problem.New(problem.Conflict, "name", "job %q is stopped, and a new version would start it", i.job.GetName()).WithRemedy("run the job first")
	case i.job.GetType() == berthv1.Job_batch || i.job.GetType() == berthv1.Job_sysbatch:
		return nil, problem.New(problem.Conflict, "name", "job %q is a batch job, and a new version would run it again", i.job.GetName()).WithRemedy("change the job's file")
	case q.PublicIp != nil:
		return nil, problem.New(problem.Unsupported, "name", "the public address of a job's VM is a separate resource").
			WithRemedy("apply or delete a floating_ip with %s (%s)",
				problem.Attribute("target", instanceName(i.job.GetName(), i.group.GetName(), fmt.Sprint(i.index))), networksPage)
	case q.Power != nil:
		return nil, problem.New(problem.Unsupported, "power", "a job's VM has no setting power").WithRemedy("stop or start the VM")
	}
	if err := checkISO("iso", view.ResolveImage(i.job.GetNamespace(), q.GetIso())); err != nil {
		return nil, err
	}
	e := &jobEdit{instance: i, view: view, q: q, config: &berthv1.QemuConfig{}, before: before, restored: restored}
	e.job = proto.CloneOf(i.job)
	e.group = e.job.GroupNamed(i.group.GetName())
	e.task = e.group.TaskNamed(i.task.GetName())
	if err := resource.Decode(e.task.GetConfig(), e.config); err != nil {
		return nil, fmt.Errorf("decoding the config of task %s: %w", e.task.GetName(), err)
	}
	for _, step := range []func() error{e.resize, e.removeDisks, e.addDisks, e.growDisks, e.networks} {
		if err := step(); err != nil {
			return nil, err
		}
	}
	if q.Iso != nil && len(e.config.GetCdroms()) > 0 {
		drive := e.config.Cdroms[0]
		drive.Image, drive.Checksum, drive.Signature = q.GetIso(), "", ""
	} else if q.GetIso() != "" {
		e.config.Cdroms = []*berthv1.QemuCdrom{{Name: "iso", Image: q.GetIso()}}
	}
	if q.GetBoot() != "" {
		e.config.Boot = bootOrder(q.GetBoot())
	}
	e.job.Protected, e.job.Source = *cmp.Or(q.Protected, &e.job.Protected), nil
	e.group.Backup, e.task.Config = editBackup(e.group.GetBackup(), q), resource.Encode(e.config)
	return e, nil
}

func (e *jobEdit) resize() error {
	size, r := sizeNamed(e.view, e.q.GetSize()), e.task.GetResources()
	cpus, memory := cmp.Or(e.q.GetCpus(), size.GetCpus()), cmp.Or(e.q.GetMemoryMib(), size.GetMemoryMib())
	if size != nil {
		r.Devices = append(slices.DeleteFunc(r.Devices, func(d *berthv1.DeviceAsk) bool { return d.GetKind() == "gpu" }), gpusOf(size)...)
	}
	if cpus != 0 {
		e.config.Cpu = cmp.Or(e.config.Cpu, &berthv1.QemuCpu{})
		switch cpu := e.config.Cpu; {
		case r.GetCores() > 0:
			r.Cores = cpus
		case e.q.GetCpus() == 0 && size.GetReservedCpuMilli() != 0:
			r.CpuMilli, cpu.Count = size.GetReservedCpuMilli(), cpus
		case cpu.GetCount() > 0:
			r.CpuMilli, cpu.Count = 1000*cpus, cpus
		default:
			r.CpuMilli = 1000 * cpus
		}
		if e.config.Cpu.GetMax() > 0 {
			e.config.Cpu.Max = max(e.config.Cpu.GetMax(), cpus)
		}
	}
	switch {
	case memory == 0:
		return nil
	case len(r.GetHugepages()) > 0:
		pages := r.Hugepages[0]
		if pages.Count = memory << 10 / pages.GetSizeKib(); memory<<10%pages.GetSizeKib() != 0 {
			return problem.New(problem.Invalid, "memory_mib", "the VM's memory must be a multiple of its huge pages of %d KiB", pages.GetSizeKib())
		}
	default:
		if r.MemoryMib = memory; r.GetMemoryMaxMib() > 0 {
			r.MemoryMaxMib = max(r.GetMemoryMaxMib(), memory)
		}
	}
	if limit := e.config.GetMemory(); limit.GetMaxMib() > 0 {
		limit.MaxMib = max(limit.GetMaxMib(), memory)
	}
	return nil
}

// disk returns a disk as it was before the edit, or nil.
func (e *jobEdit) disk(name string) *berthv1.VMDiskInfo {
	if at := slices.IndexFunc(e.before.GetDisks(), func(d *berthv1.VMDiskInfo) bool { return d.GetName() == name }); at >= 0 {
		return e.before.GetDisks()[at]
	}
	return nil
}

func (e *jobEdit) blockIndex(name string) int {
	return slices.IndexFunc(e.config.GetDisks(), func(d *berthv1.QemuDisk) bool { return d.GetName() == name })
}

func (e *jobEdit) removeDisks() error {
	for _, name := range e.q.GetRemoveDisks() {
		at := e.blockIndex(name)
		if name == vmkind.RootDisk {
			return problem.New(problem.Unsupported, "remove_disks", "only the job's file can replace the root disk")
		} else if at < 0 {
			return errNoDisk("remove_disks", name)
		}
		label := e.config.GetDisks()[at].GetVolume()
		e.config.Disks = slices.Delete(e.config.Disks, at, at+1)
		e.group.Volumes = slices.DeleteFunc(e.group.Volumes, func(r *berthv1.VolumeRequest) bool { return r.GetName() == label })
	}
	return nil
}

// addDisks adds existing volumes, volumes of each instance for the disks that need a pool, and otherwise disks
// of the instance.
func (e *jobEdit) addDisks() error {
	for _, d := range e.q.GetAddDisks() {
		if e.disk(d.GetName()) != nil && !slices.Contains(e.q.GetRemoveDisks(), d.GetName()) {
			return errDiskExists(d.GetName())
		}
		disk := &berthv1.QemuDisk{Name: d.GetName(), Bus: d.GetBus(), Volume: d.GetVolume(), ReadOnly: d.GetReadOnly()}
		switch {
		case d.GetVolume() != "":
			if err := checkAttachable(e.view, e.job.GetNamespace(), e.job.GetName(), e.view.Node(e.before.GetNodeId()), d); err != nil {
				return err
			}
		case d.GetPool()+d.GetClone()+d.GetRestore() != "" || d.GetEncrypted():
			disk.Volume = e.job.GetName() + "." + e.group.GetName() + "." + d.GetName()
			spec := &berthv1.VolumeSpec{Pool: d.GetPool(), SizeMib: d.GetSizeMib(), Encrypted: d.GetEncrypted(), Clone: d.GetClone()}
			request := &berthv1.VolumeRequest{Name: disk.GetVolume(), PerInstance: cmp.Or(e.restored[d.GetName()], spec)}
			if name := volumerules.GrantOf(request, "", e.index).GetName(); volumerules.Find(e.view, e.job.GetNamespace(), name) != nil {
				return problem.New(problem.Exists, "add_disks", "volume %q already exists", name).WithRemedy("attach or delete that volume, or choose another name")
			}
			if _, err := volumerules.UsablePool(e.view, e.job.GetNamespace(), cmp.Or(d.GetPool(), volumerules.DefaultPool(e.view, e.job.GetNamespace()))); err != nil {
				return aboutDisk(d.GetName(), err)
			}
			e.group.Volumes = append(e.group.Volumes, request)
		default:
			disk.SizeMib = d.GetSizeMib()
		}
		e.config.Disks = append(e.config.Disks, disk)
	}
	return nil
}

func (e *jobEdit) growDisks() error {
	for _, name := range slices.Sorted(maps.Keys(e.q.GetGrowDisks())) {
		disk, mib, at := e.disk(name), e.q.GetGrowDisks()[name], e.blockIndex(name)
		switch {
		case disk == nil || slices.Contains(e.q.GetRemoveDisks(), name):
			return errNoDisk("grow_disks", name)
		case mib < disk.GetSizeMib():
			return aboutDisk(name, errShrink(disk.GetSizeMib()))
		case mib == disk.GetSizeMib():
		case disk.GetVolume() != "":
			v := proto.CloneOf(volumerules.Find(e.view, e.job.GetNamespace(), disk.GetVolume()))
			if v == nil {
				return problem.New(problem.NotFound, "grow_disks", "volume %s of disk %s does not exist yet", disk.GetVolume(), name)
			}
			v.Spec.SizeMib, e.grown = mib, append(e.grown, v)
		case at < 0: // the root disk has no block yet
			e.config.Disks = slices.Insert(e.config.Disks, 0, &berthv1.QemuDisk{Name: name, SizeMib: mib})
		default:
			e.config.Disks[at].SizeMib = mib
		}
	}
	return nil
}

func (e *jobEdit) networks() error {
	if len(e.q.GetSetNetworks())+len(e.q.GetRemoveNetworks()) == 0 {
		return nil
	}
	var set []*berthv1.NetworkAttach
	for _, n := range e.q.GetSetNetworks() {
		attach := attachmentOf(n)
		if old := e.group.Attachment(n.GetName()); old != nil {
			attach.AllowedAddresses, attach.IngressMbit, attach.EgressMbit, attach.Dscp = old.GetAllowedAddresses(), old.GetIngressMbit(), old.GetEgressMbit(), old.Dscp
			if slices.Equal(attach.FixedAddresses(), old.FixedAddresses()) {
				attach.Address, attach.Addresses = old.GetAddress(), old.GetAddresses()
			}
		} else if len(e.config.GetNics()) > 0 {
			e.config.Nics = append(e.config.Nics, &berthv1.QemuNic{Name: e.freeNICName(), Network: n.GetName()})
		}
		set = append(set, attach)
	}
	attachments, err := editList(e.group.GetNetwork().GetAttachments(), set, e.q.GetRemoveNetworks(), (*berthv1.NetworkAttach).GetNetwork)
	e.group.Network = cmp.Or(e.group.Network, &berthv1.Network{})
	e.group.Network.Attachments, e.group.Network.Mode = attachments, ""
	e.config.Nics = slices.DeleteFunc(e.config.Nics, func(nic *berthv1.QemuNic) bool {
		return nic.GetNetwork() != "" && e.group.Attachment(nic.GetNetwork()) == nil
	})
	return err
}

func (e *jobEdit) freeNICName() string {
	for n := 0; ; n++ {
		if name := fmt.Sprint("net", n); !slices.ContainsFunc(e.config.GetNics(), func(nic *berthv1.QemuNic) bool { return nic.GetName() == name }) {
			return name
		}
	}
}
