package image

import (
	"context"
	"fmt"

	"github.com/berthd/berth/diskimage"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/images"
)

// importOVA stores each disk of an OVA as an image: NAME, NAME-disk2 and so on. All disks are
// checked before any is registered. The image NAME refers to the other images, so it is registered
// last.
func (s imageService) importOVA(ctx context.Context, boot *berthv1.Image, ova *images.Incoming) (*berthv1.Image, error) {
	var files []*images.Incoming
	defer func() {
		for _, f := range files {
			f.Abort()
		}
	}()
	disks, err := diskimage.Unpack(ova, ova.Size(), func() (*images.Incoming, error) {
		f, err := s.a.Files.Begin()
		if err != nil {
			return nil, err
		}
		files = append(files, f)
		return f, ctx.Err()
	})
	if err != nil {
		return nil, err
	}
	extras, err := describeOVA(boot, disks)
	if err != nil {
		return nil, err
	}
	for _, d := range disks {
		if d.Blank {
			continue
		}
		if err := d.File.Commit(); err != nil {
			return nil, err
		}
	}
	for _, image := range extras {
		if _, err := s.a.Register(ctx, image); err != nil {
			return nil, err
		}
	}
	return s.a.Register(ctx, boot)
}

// describeOVA fills in the boot image and returns the images of the other disks.
func describeOVA(boot *berthv1.Image, disks []diskimage.UnpackedDisk[*images.Incoming]) (extras []*berthv1.Image, err error) {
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
