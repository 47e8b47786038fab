package image

import (
	"archive/tar"
	"context"
	"encoding/xml"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/image/diskimage"
	"github.com/berthd/berth/internal/vm/vmkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/image/imagestore"
)

// unpackOVA extracts the disks of an OVA and fills in boot, the image of the first. It returns the
// images of the others, NAME-disk2 and so on.
func (u *Upload) unpackOVA(ctx context.Context, boot *berthv1.Image, ova *imagestore.Incoming) ([]*berthv1.Image, error) {
	u.release() // the archive is not kept, so only its content counts against the quota
	disks, err := diskimage.Unpack(ova, ova.Size(), func() (*imagestore.Incoming, error) {
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		return u.Begin()
	})
	if err != nil {
		return nil, err
	}
	extras, err := describeOVA(boot, disks)
	if names := exportedNames(io.NewSectionReader(ova, 0, ova.Size())); len(names) == len(boot.GetExtraDisks()) {
		for i, name := range names {
			boot.ExtraDisks[i].Name = name
		}
	}
	return extras, err
}

// exportedNames returns the names of the disks after the first in an OVA that Berth has exported. It returns nil for
// any other archive, and if a name cannot be used.
func exportedNames(ova io.Reader) (names []string) {
	const maxDescriptor = 1 << 20
	var descriptor struct {
		Files []struct {
			Href string `xml:"href,attr"`
		} `xml:"References>File"`
		Disks []struct {
			File string `xml:"fileRef,attr"`
		} `xml:"DiskSection>Disk"`
		Items []string `xml:"VirtualSystem>VirtualHardwareSection>Item>ElementName"`
	}
	archive := tar.NewReader(ova)
	if _, err := archive.Next(); err != nil || xml.NewDecoder(io.LimitReader(archive, maxDescriptor)).Decode(&descriptor) != nil || len(descriptor.Files) < len(descriptor.Disks) {
		return nil
	}
	for i := 1; i < len(descriptor.Disks); i++ { // the export stores a disk as NAME.vmdk, and labels it "Disk NAME"
		name := strings.TrimSuffix(descriptor.Files[i].Href, ".vmdk")
		if descriptor.Disks[i].File != fmt.Sprintf("file%d", i) || !slices.Contains(descriptor.Items, "Disk "+name) ||
			name == vmkind.RootDisk || slices.Contains(names, name) || vmkind.CheckVMDisk(&berthv1.VMDisk{Name: name}) != nil {
			return nil
		}
		names = append(names, name)
	}
	return names
}

// describeOVA fills in the boot image and returns the images of the other disks.
func describeOVA(boot *berthv1.Image, disks []diskimage.UnpackedDisk[*imagestore.Incoming]) (extras []*berthv1.Image, err error) {
	if err := describeAs(boot, disks[0].File, disks[0].Info); err != nil {
		return nil, err
	}
	for i, d := range disks[1:] {
		extra := &berthv1.ImageDisk{Name: fmt.Sprintf("disk%d", i+2), VirtualSize: uint64(d.Info.VirtualSize)}
		boot.ExtraDisks = append(boot.ExtraDisks, extra)
		if d.Blank {
			continue
		}
		image := &berthv1.Image{Name: boot.GetName() + "-" + extra.GetName(), Description: boot.GetDescription()}
		if err := CheckImage(image); err != nil {
			return nil, err
		}
		if err := describeAs(image, d.File, d.Info); err != nil {
			return nil, err
		}
		image.Arch = boot.GetArch()
		extra.Image = image.GetName() + "@" + image.GetDigest()
		extras = append(extras, image)
	}
	return extras, nil
}
