package berthv1

import (
	"context"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"
)

// MachineClone returns a job with one instance of a VM task's group, whose disks start from the
// captured images. The clone gets a new identity: fixed addresses, the host name and host
// ports are cleared, and its per_instance volumes are its own. It returns nil if the job has no such task.
func (x *Job) MachineClone(name, group, task string, images []*CapturedImage) *Job {
	job := proto.CloneOf(x)
	job.Groups = slices.DeleteFunc(job.Groups, func(g *Group) bool { return g.GetName() != group })
	if len(job.Groups) == 0 {
		return nil
	}
	// Clear the fields that servers set.
	job.Name, job.Stopped, job.Source, job.Parent, job.Schedule, job.Parameters, job.Payload = name, false, nil, "", nil, nil, nil
	job.Restore, job.ResultGroup, job.DependsOn, job.Protected = nil, "", nil, false
	g := job.Groups[0]
	g.Count, g.GroupDependencies = proto.Uint32(1), nil
	for _, p := range g.GetNetwork().GetPorts() {
		p.Static = 0
	}
	for _, n := range g.GetNetwork().GetAttachments() {
		n.Address, n.Addresses, n.Mac = "", nil, ""
	}
	for _, v := range g.GetVolumes() {
		if v.GetPerInstance() != nil {
			v.Source = strings.ToLower(name) + "." + v.GetName()
		}
	}
	i := slices.IndexFunc(g.GetTasks(), func(t *Task) bool { return t.GetName() == task })
	if i < 0 {
		return nil
	}
	t := g.GetTasks()[i]
	if t.GetConfig() == nil {
		t.Config = &structpb.Struct{Fields: map[string]*structpb.Value{}}
	}
	for _, nic := range values(t.GetConfig(), "nics", "nic") {
		delete(nic.GetStructValue().GetFields(), "mac")
	}
	delete(t.GetConfig().GetFields()["cloud_init"].GetStructValue().GetFields(), "hostname")
	for _, image := range images {
		setDiskImage(t.GetConfig(), image.GetDisk(), image.GetImage().GetName()+"@"+image.GetImage().GetDigest())
	}
	return job
}

// ForClone makes the request capture the disks of a clone, whose images expire unless its job is stored.
func (x *CaptureImagesRequest) ForClone(namespace, job string) {
	x.Name, x.Namespace, x.ExpireUnused = "clone-"+strings.ToLower(job), namespace, true
}

// DiscardImages deletes the images that a failed clone has added, even if ctx is cancelled. The servers
// refuse to delete an image in use, and expire the others if this fails.
func DiscardImages(ctx context.Context, c ImageServiceClient, captured []*CapturedImage) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
	defer cancel()
	for _, disk := range captured {
		if i := disk.GetImage(); i.GetCreateRevision() == i.GetModifyRevision() {
			_, _ = c.DeleteImage(ctx, &DeleteImageRequest{Name: i.Ref(), Namespace: i.GetNamespace(), Private: i.GetNamespace() != ""})
		}
	}
}

// setDiskImage sets the image of a disk in a VM's config.
func setDiskImage(config *structpb.Struct, disk, image string) {
	blocks := values(config, "disks", "disk")
	i := slices.IndexFunc(blocks, func(v *structpb.Value) bool { return text(v.GetStructValue(), "name") == disk })
	var block *structpb.Struct
	if i >= 0 {
		block = blocks[i].GetStructValue()
		delete(block.Fields, "checksum")
		delete(block.Fields, "signature")
		delete(block.Fields, "image_format")
		// The disk may have grown, so use the image's size. Stored jobs name the field size_mib.
		delete(block.Fields, "size")
		delete(block.Fields, "size_mib")
		if p := text(block, "preallocation"); p != "" && p != "off" {
			block.Fields["clone"] = structpb.NewStringValue("full")
		}
	}
	switch {
	case disk == "root" && (block == nil || text(block, "image") == ""):
		for _, key := range []string{"checksum", "signature", "image_format"} {
			delete(config.Fields, key)
		}
		config.Fields["image"] = structpb.NewStringValue(image)
	case block != nil:
		block.Fields["image"] = structpb.NewStringValue(image)
	default: // a hot-plugged disk
		key := "disk"
		if config.Fields["disks"] != nil {
			key = "disks"
		}
		blocks = append(blocks, structpb.NewStructValue(&structpb.Struct{Fields: map[string]*structpb.Value{
			"name": structpb.NewStringValue(disk), "image": structpb.NewStringValue(image),
		}}))
		config.Fields[key] = structpb.NewListValue(&structpb.ListValue{Values: blocks})
	}
}
