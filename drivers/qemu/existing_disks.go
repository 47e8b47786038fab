package qemu

import (
	"context"
	"maps"
	"path/filepath"

	"github.com/berthd/berth/drivers/qemu/image"
	"github.com/berthd/berth/drivers/qemu/machine"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// existingFormat returns the format in which a disk exists in dir, or "".
func existingFormat(dir string, d *berthv1.QemuDisk) string {
	for _, format := range []string{d.GetFormat(), "qcow2", "raw"} {
		if exists(filepath.Join(dir, d.GetName()+"."+format)) {
			return format
		}
	}
	return ""
}

// reopen adds an existing disk in its original format, without fetching its image. Changes to
// creation-time settings are ignored, except for a larger size.
func (p *preparer) reopen(ctx context.Context, disk preparedDisk, size int64) error {
	// MakeDisk validates and grows an existing disk.
	if err := p.store.MakeDisk(ctx, nil, image.DiskSpec{Path: disk.Path, Format: disk.Format, SizeBytes: max(size, 1)}); err != nil {
		return err
	}
	if disk.Format == "qcow2" {
		format, err := image.BackingFormat(disk.Path)
		if err != nil {
			return unavailable("opening an existing disk", err)
		}
		if format != "" {
			disk.Base = []machine.Layer{{Path: disk.Path + ".base", Format: format}}
		}
	}
	p.result.Disks = append(p.result.Disks, disk)
	return nil
}

// mediaFile maps the kernel, initrd and CD-ROM files in a VM's directory to their sources.
const mediaFile = "media.json"

func mediumKey(src image.Source) string { return src.Ref + " " + src.Checksum + " " + src.Signature }

// recordMedium records the source of a file in the VM's directory.
func (p *preparer) recordMedium(src image.Source, file string) error {
	media := map[string]string{}
	if _, err := stateDir(p.dir).read(mediaFile, &media); err != nil || media[file] == mediumKey(src) {
		return err
	}
	maps.DeleteFunc(media, func(_, key string) bool { return key == mediumKey(src) })
	media[file] = mediumKey(src)
	return stateDir(p.dir).write(mediaFile, media)
}

// lastMedium returns the file that was last fetched from src, or "".
func (p *preparer) lastMedium(src image.Source) string {
	media := map[string]string{}
	_, _ = stateDir(p.dir).read(mediaFile, &media) // unreadable means no fallback
	for file, key := range media {
		if path := filepath.Join(p.dir, filepath.Base(file)); key == mediumKey(src) && exists(path) {
			return path
		}
	}
	return ""
}
