package berthv1

import (
	"cmp"
	"slices"
	"strconv"
	"time"

	"google.golang.org/protobuf/types/known/structpb"
)

// DefaultVMShutdownTimeout is how long a guest may take to shut down by default. It exceeds
// systemd's default stop timeout of 90 s for services in the guest.
const DefaultVMShutdownTimeout = 2 * time.Minute

// BootImage returns the image of a VM's root disk. It returns "" for other tasks.
func (x *Task) BootImage() string {
	if _, vm := x.traits().(qemuTraits); !vm {
		return ""
	}
	return cmp.Or(text(diskBlock(x.GetConfig(), "root"), "image"), text(x.GetConfig(), "image"))
}

// ApplyImageDefaults adds the firmware and extra disks of the boot image to a VM's canonical
// config. Settings in the config take precedence.
func (x *Task) ApplyImageDefaults(image *Image) {
	config := x.GetConfig()
	// UEFI is already the default on arm64.
	if image.GetFirmware() == "uefi" && image.GetArch() == "amd64" &&
		text(config, "firmware") == "" && text(config, "kernel") == "" && text(config, "machine") != "microvm" {
		config.Fields["firmware"] = structpb.NewStringValue("uefi")
	}
	for _, d := range image.GetExtraDisks() {
		block := diskBlock(config, d.GetName())
		if block == nil {
			block = &structpb.Struct{Fields: map[string]*structpb.Value{"name": structpb.NewStringValue(d.GetName())}}
			if bus := text(diskBlock(config, "root"), "bus"); bus != "" {
				block.Fields["bus"] = structpb.NewStringValue(bus)
			}
			config.Fields["disks"] = structpb.NewListValue(&structpb.ListValue{Values: append(values(config, "disks"), structpb.NewStructValue(block))})
		}
		switch {
		case text(block, "image") != "":
		case d.GetImage() != "":
			block.Fields["image"] = structpb.NewStringValue(d.GetImage())
		case block.Fields["size_mib"] == nil:
			block.Fields["size_mib"] = structpb.NewStringValue(strconv.FormatUint((d.GetVirtualSize()+1<<20-1)>>20, 10))
		}
	}
}

// diskBlock returns the named disk of a VM's config, or nil.
func diskBlock(config *structpb.Struct, name string) *structpb.Struct {
	blocks := values(config, "disks", "disk")
	if i := slices.IndexFunc(blocks, func(v *structpb.Value) bool { return text(v.GetStructValue(), "name") == name }); i >= 0 {
		return blocks[i].GetStructValue()
	}
	return nil
}
