package image

import (
	"context"
	"fmt"

	"github.com/berthd/berth/diskimage"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/images"
)

// unpackOVA extracts the disks of an OVA and fills in boot, the image of the first. It returns the
// images of the others, NAME-disk2 and so on.
func (u *Upload) unpackOVA(ctx context.Context, boot *berthv1.Image, ova *images.Incoming) ([]*berthv1.Image, error) {
	u.release() // the archive is not kept, so only its content counts against the quota
	disks, err := diskimage.Unpack(ova, ova.Size(), func() (*images.Incoming, error) {
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		return u.Begin()
	})
	if err != nil {
		return nil, err
	}
	return describeOVA(boot, disks)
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
