package qemu

import (
	"cmp"
	"context"
	"path/filepath"
	"strings"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/qemu/image"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// PullImages implements drivers.ImagePuller. It skips images in the task's directory.
func (d *Driver) PullImages(ctx context.Context, t *drivers.Task, progress func(string)) error {
	c, err := decode(t)
	if err != nil {
		return err
	}
	disks, err := disksOf(c)
	if err != nil {
		return err
	}
	sources := []image.Source{{Ref: c.GetKernel(), Format: "file"}, {Ref: c.GetInitrd(), Format: "file"}}
	for _, disk := range disks {
		sources = append(sources, diskSource(c, disk))
	}
	for _, cdrom := range c.GetCdroms() {
		sources = append(sources, image.Source{Ref: cdrom.GetImage(), Checksum: cdrom.GetChecksum(), Signature: cdrom.GetSignature(), Format: "iso"})
	}
	store, err := d.store()
	if err != nil {
		return unavailable("opening the image store", err)
	}
	for _, src := range sources {
		if src.Ref == "" || strings.Contains(src.Ref, "/") && !strings.Contains(src.Ref, "://") && !filepath.IsAbs(src.Ref) {
			continue
		}
		src.Peers, src.Namespace, src.NamespaceID, src.ByTenant = t.Peers, t.Namespace, t.NamespaceID, t.ByTenant
		_, release, err := store.Ensure(ctx, src, progress)
		if err != nil {
			return err
		}
		release()
	}
	return nil
}

// OpenBlob implements drivers.BlobStore.
func (d *Driver) OpenBlob(_ context.Context, digest string) (drivers.BlobReader, error) {
	store, err := d.store()
	if err != nil {
		return nil, unavailable("opening the image store", err)
	}
	return store.OpenBlob(digest)
}

// diskSource returns the source of a disk's image.
func diskSource(c *berthv1.QemuConfig, d *berthv1.QemuDisk) image.Source {
	format := d.GetImageFormat()
	if d.GetName() == "root" {
		format = cmp.Or(format, c.GetImageFormat())
	}
	return image.Source{Ref: d.GetImage(), Checksum: d.GetChecksum(), Signature: d.GetSignature(), Format: cmp.Or(format, "auto")}
}
