package backup

import (
	"cmp"
	"context"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/vm/vmkind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/storage/volumerules"
	"github.com/berthd/berth/server/internal/storage/volumes"
)

// Find returns the backup that a reference selects, with the VM's definition, and a reference to exactly that backup.
func (a *Service) Find(ctx context.Context, q *berthv1.BackupRef) (*berthv1.Backup, *berthv1.BackupRef, error) {
	if q.GetAllocId() == "" && q.GetMachine() == "" {
		return nil, nil, problem.New(problem.Invalid, "backup", "specify an allocation or the name of a VM")
	}
	s := backupService{a: a}
	ref, reader, err := s.resolveRef(ctx, q)
	if err != nil {
		return nil, nil, err
	}
	ref.Definition = true
	b, err := s.selected(ctx, ref, reader)
	ref.Id, ref.Definition = b.GetId(), false
	return b, ref, err
}

// DiskSpec completes the settings of a VM's disk that restores a backup. The volume gets no schedules. An empty
// target is that of the original volume.
func (a *Service) DiskSpec(ctx context.Context, namespace string, spec *berthv1.VolumeSpec, target string) (*berthv1.VolumeSpec, error) {
	name, _, _ := strings.Cut(spec.GetRestore(), "@")
	spec, target = proto.CloneOf(spec), a.volumes.TargetFor(namespace, name, target)
	spec.Content, spec.Backup = volumerules.Disk, &berthv1.BackupPolicy{Target: target}
	spec, err := a.volumes.RestoreSpec(ctx, namespace, spec, volumes.RestoreOptions{AllSettings: true, Admin: rpc.PermissionsOf(ctx).ManagesAllData()})
	if err != nil {
		return nil, err
	}
	spec.Pool, spec.Snapshot, spec.Backup = cmp.Or(spec.GetPool(), volumerules.DefaultPool(a.Store.View(), namespace)), nil, &berthv1.BackupPolicy{Target: target}
	return spec, nil
}

// describeTemplate makes the first of a VM's images a template that has the others as its disks.
func describeTemplate(disks []*capturedDisk, task *berthv1.Task) error {
	config, resources := &berthv1.QemuConfig{}, task.GetResources()
	if len(disks) == 0 || disks[0].disk != vmkind.RootDisk || task == nil || resource.Decode(task.GetConfig(), config) != nil {
		return problem.New(problem.Unsupported, "template", "a template needs a VM that has a disk %q", vmkind.RootDisk)
	}
	t := &berthv1.ImageTemplate{
		Cpus:             cmp.Or(resources.GetCores(), config.GetCpu().GetCount(), (resources.GetCpuMilli()+999)/1000),
		ReservedCpuMilli: resources.GetCpuMilli(), MemoryMib: resources.GetMemoryMib(), Tpm: config.GetTpm(),
	}
	if pages := resources.GetHugepages(); len(pages) > 0 {
		t.MemoryMib = pages[0].GetCount() * pages[0].GetSizeKib() >> 10
	}
	root := disks[0].image
	switch firmware := config.GetFirmware(); firmware {
	case "bios":
		t.Firmware, root.Firmware = firmware, firmware
	case "uefi", "secure-boot":
		t.Firmware, root.Firmware = firmware, "uefi"
	}
	for _, d := range config.GetDisks() {
		if d.GetName() == vmkind.RootDisk {
			t.Bus = d.GetBus()
		}
	}
	root.Template, root.Os = t, cmp.Or(config.GetOs(), root.GetOs())
	for _, d := range disks[1:] {
		root.ExtraDisks = append(root.ExtraDisks, &berthv1.ImageDisk{Name: d.disk, Image: d.image.Ref(), VirtualSize: d.image.GetVirtualSize()})
	}
	return nil
}
