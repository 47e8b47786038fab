package vm

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/network/tenantnet"
	"github.com/berthd/berth/internal/vm/vmdefault"
	"github.com/berthd/berth/internal/vm/vmkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/workload/owned"
)

const (
	driver    = "qemu"
	groupName = "vm"
)

// taskName returns the name of a VM's task. The guest's UUID and MAC addresses, and the name of its backups,
// derive from it, so they differ from those of an earlier VM of the same name.
func taskName(id string) string { return fmt.Sprintf("vm-%.8s", id) }

// jobOf returns the job of the VM with an ID, or nil.
func jobOf(view *state.View, r *berthv1.Resource, id string) *berthv1.Job {
	if job := owned.Job(view, r, r.GetName()); job.GroupNamed(groupName).TaskNamed(taskName(id)) != nil {
		return job
	}
	return nil
}

func (d definition) storedJob(view *state.View) *berthv1.Job {
	return jobOf(view, d.r, d.resolved.GetId())
}

// configOf returns a copy of the config of the VM in an owned job.
func configOf(job *berthv1.Job) *berthv1.QemuConfig {
	config := &berthv1.QemuConfig{}
	resource.DecodeStored(job.GetGroups()[0].GetTasks()[0].GetConfig(), config)
	return config
}

func setConfig(job *berthv1.Job, config *berthv1.QemuConfig) {
	job.GetGroups()[0].GetTasks()[0].Config = resource.Encode(config)
}

func (d definition) volumeName(disk string) string { return d.r.GetName() + "." + disk }

func (d definition) os() string { return cmp.Or(d.spec.GetOs(), d.resolved.GetOs()) }

func (d definition) firmware() string { return cmp.Or(d.spec.GetFirmware(), d.resolved.GetFirmware()) }

func (d definition) tpm() bool { return d.spec.GetTpm() || d.resolved.GetTpm() }

// startsStopped reports whether the VM's first allocation is stopped.
func (d definition) startsStopped() bool {
	return d.spec.GetPower() == berthv1.VMStopped || d.spec.GetPower() == "" && d.resolved.GetCreatedStopped()
}

// sizeNamed returns an operator's size or a built-in one, or nil.
func sizeNamed(view *state.View, name string) *berthv1.VMSize {
	return cmp.Or(vmkind.VMSize.Spec(view.Resource(vmkind.VMSize.Ref("", name))), vmkind.BuiltinVMSizes[name])
}

// resources returns the VM's size with the spec's own values.
func (d definition) resources() *berthv1.VMSize {
	size, spec := d.resolved.GetSize(), d.spec
	reserved := size.GetReservedCpuMilli()
	if spec.GetCpus() != 0 {
		reserved = 0
	}
	cpus := cmp.Or(spec.GetCpus(), size.GetCpus())
	return &berthv1.VMSize{
		Cpus: cpus, ReservedCpuMilli: cmp.Or(reserved, 1000*cpus), MemoryMib: cmp.Or(spec.GetMemoryMib(), size.GetMemoryMib()),
		Gpus: cmp.Or(spec.GetGpus(), size.GetGpus()), GpuModel: cmp.Or(spec.GetGpuModel(), size.GetGpuModel()),
	}
}

func (d definition) networks() []*berthv1.VMNetwork {
	if name := d.resolved.GetDefaultNetwork(); name != "" {
		return []*berthv1.VMNetwork{{Name: name, SecurityGroups: d.resolved.GetDefaultSecurityGroups()}}
	}
	return d.spec.GetNetworks()
}

// job returns the VM's job before admission.
func (d definition) job() *berthv1.Job {
	spec, size := d.spec, d.resources()
	task := &berthv1.Task{
		Name: taskName(d.resolved.GetId()), Driver: driver, Config: resource.Encode(d.config(size)),
		Resources: &berthv1.Resources{CpuMilli: size.GetReservedCpuMilli(), MemoryMib: size.GetMemoryMib(), Devices: gpusOf(size)},
	}
	g := &berthv1.Group{
		Name: groupName, Tasks: []*berthv1.Task{task}, Constraints: spec.GetConstraints(), Tolerations: spec.GetTolerations(),
		Backup: cmp.Or(spec.GetBackup(), d.resolved.GetDefaultBackup()), Power: &berthv1.PowerPolicy{OnGuestShutdown: "stop"},
	}
	if d.startsStopped() {
		g.Power.Initial = berthv1.VMStopped
	}
	for _, n := range d.networks() {
		g.Network = cmp.Or(g.Network, &berthv1.Network{})
		attach := attachmentOf(n)
		attach.Addresses = slices.Concat(attach.GetAddresses(), d.recovered(n.GetName()))
		g.Network.Attachments = append(g.Network.Attachments, attach)
	}
	for _, m := range spec.GetMounts() {
		request := &berthv1.VolumeRequest{Name: m.GetVolume(), Access: berthv1.AccessShared}
		if m.GetReadOnly() {
			request.Access = berthv1.AccessReadOnly
		}
		g.Volumes = append(g.Volumes, request)
		task.VolumeMounts = append(task.VolumeMounts, &berthv1.VolumeMount{Volume: m.GetVolume(), Destination: literal(m.GetDestination())})
	}
	job := &berthv1.Job{Name: d.r.GetName(), Namespace: d.r.GetNamespace(), NodePool: spec.GetNodePool(), Protected: spec.GetProtected(), Groups: []*berthv1.Group{g}}
	if arch := d.resolved.GetArch(); arch != "" {
		job.Arch = []string{arch}
	}
	return job
}

func gpusOf(size *berthv1.VMSize) []*berthv1.DeviceAsk {
	if size.GetGpus() == 0 {
		return nil
	}
	return []*berthv1.DeviceAsk{{Kind: "gpu", Count: size.GetGpus(), Model: size.GetGpuModel()}}
}

func attachmentOf(n *berthv1.VMNetwork) *berthv1.NetworkAttach {
	return &berthv1.NetworkAttach{Network: n.GetName(), Addresses: n.GetAddresses(), Mac: n.GetMac(), SecurityGroups: n.GetSecurityGroups()}
}

// bootOrder returns QemuConfig.boot for a value of VM.boot.
func bootOrder(boot string) []string {
	if boot == "iso" {
		return []string{"cdrom", "disk", "network"}
	}
	return nil
}

func (d definition) config(size *berthv1.VMSize) *berthv1.QemuConfig {
	spec, resolved := d.spec, d.resolved
	c := &berthv1.QemuConfig{
		Firmware: d.firmware(), Tpm: d.tpm(), Boot: bootOrder(spec.GetBoot()), CloudInit: proto.CloneOf(resolved.GetCloudInit()),
		Cpu:   &berthv1.QemuCpu{Count: size.GetCpus(), Model: literal(spec.GetCpuModel()), Nested: spec.GetNested()},
		Disks: d.qemuDisks(), Nics: d.qemuNICs(), Uuid: spec.GetUuid(), Machine: spec.GetMachine(),
		MachineVersion: resolved.GetMachineVersion(), HardwareVersion: resolved.GetHardwareVersion(), Balloon: resolved.GetBalloon(),
		// A drive cannot be added while the VM runs, so it exists even without a medium.
		Cdroms: []*berthv1.QemuCdrom{{Name: "iso", Image: resolved.GetIso()}},
	}
	if d.os() == windows {
		c.Os = windows
	} else if !resolved.GetInstalled() { // cloud kernels may have no SATA driver
		c.Cdroms[0].Bus = "scsi"
	}
	if d.os() == windows || resolved.GetDriverIso() != "" {
		c.Cdroms = append(c.Cdroms, &berthv1.QemuCdrom{Name: "drivers", Image: resolved.GetDriverIso()})
	}
	if resolved.Disk(stateDisk) != nil {
		c.StateVolume = d.volumeName(stateDisk)
	}
	if spec.GetMaxCpus() > 0 {
		c.Cpu.Max = max(spec.GetMaxCpus(), size.GetCpus())
	}
	if spec.GetMaxMemoryMib() > 0 {
		c.Memory = &berthv1.QemuMemory{MaxMib: max(spec.GetMaxMemoryMib(), size.GetMemoryMib())}
	}
	return c
}

// bootPosition returns a device's boot_order, which must not precede an ISO that is to boot first.
func (d definition) bootPosition(n uint32) uint32 {
	if d.spec.GetBoot() == "iso" {
		return 0
	}
	return n
}

// qemuNICs returns the VM's interfaces, or nil if it has those that the driver gives it by default.
func (d definition) qemuNICs() (nics []*berthv1.QemuNic) {
	networks, isolated := d.networks(), d.resolved.GetIsolated()
	for _, n := range d.spec.GetNats() {
		nic := &berthv1.QemuNic{Name: n.GetName(), Mac: n.GetMac(), Model: n.GetModel()}
		if nics = append(nics, nic); isolated || n.GetDisconnected() {
			nic.Link = new(false)
		}
	}
	if isolated && len(networks)+len(nics) == 0 {
		return []*berthv1.QemuNic{{Name: "isolated", Link: new(false)}}
	}
	if !slices.ContainsFunc(networks, func(n *berthv1.VMNetwork) bool { return n.GetModel() != "" || n.GetBootOrder() != 0 }) {
		return nics
	}
	for _, n := range networks {
		nics = append(nics, &berthv1.QemuNic{Name: vmdefault.NICName(n.GetName()), Network: n.GetName(), Model: n.GetModel(), BootOrder: d.bootPosition(n.GetBootOrder())})
	}
	return nics
}

// qemuDisks returns the root disk, the image's other disks, and then the spec's in their order.
func (d definition) qemuDisks() (disks []*berthv1.QemuDisk) {
	seen := map[string]bool{}
	add := func(name, bus string) {
		if block := d.spec.Disk(name); !seen[name] {
			seen[name] = true
			disks = append(disks, &berthv1.QemuDisk{
				Name: name, Volume: cmp.Or(block.GetVolume(), d.volumeName(name)), ReadOnly: block.GetReadOnly(), Bus: cmp.Or(block.GetBus(), bus),
				BootOrder: d.bootPosition(block.GetBootOrder()),
			})
		}
	}
	add(vmkind.RootDisk, d.resolved.GetBus())
	for _, disk := range d.resolved.GetDisks() {
		if disk.GetImplied() {
			add(disk.GetName(), disks[0].GetBus())
		}
	}
	for _, disk := range d.spec.GetDisks() {
		add(disk.GetName(), "")
	}
	return disks
}

func floatingName(r *berthv1.Resource) string { return "berth-vm-" + r.GetName() }

// floatingIP returns the VM's floating IP, or nil.
func (d definition) floatingIP() *berthv1.FloatingIP {
	if d.resolved.GetExternalNetwork() == "" {
		return nil
	}
	address, _ := tenantnet.ParseAddress(d.spec.GetPublicAddress())
	return &berthv1.FloatingIP{
		ExternalNetwork: d.resolved.GetExternalNetwork(), Address: d.spec.GetPublicAddress(), Ipv6: address.Is6(),
		Network: d.networks()[0].GetName(), Target: instanceName(d.r.GetName(), groupName, "0"),
	}
}

func instanceName(job, group, index string) string { return job + "." + group + "[" + index + "]" }
