package local

import (
	"context"
	"os"
	"path/filepath"
	"strconv"

	"github.com/berthd/berth/agent/internal/storage"
)

// Clone implements storage.Cloner. The clone of an overlay shares its base.
func (b *Backend) Clone(ctx context.Context, img, source storage.Image, s storage.Snapshot) (map[string]string, error) {
	path, err := b.Stage(ctx, img)
	if err != nil {
		return nil, err
	}
	q, err := b.inspectQcow2(ctx, source)
	switch dir := filepath.Dir(path); {
	case err != nil:
		return nil, err
	case q != nil:
		return nil, b.cloneQcow2(ctx, dir, img, q, s)
	case b.createsQcow2(ctx, img) && !hasReflinks(ctx, dir): // otherwise a raw clone and its snapshots need no copy
		from, usage, err := b.file(ctx, source, s)
		if err != nil {
			return nil, err
		}
		return nil, b.convert(ctx, dir, img, usage, "-f", "raw", from)
	}
	return nil, b.duplicate(ctx, source, s, path, img)
}

func (b *Backend) cloneQcow2(ctx context.Context, dir string, img storage.Image, source *qcow2, s storage.Snapshot) error {
	usage, err := source.usageForRead(s)
	if err != nil {
		return err
	}
	var args []string
	if s.Name != "" {
		args = append(args, "-l", "snapshot.name="+s.Tag())
	}
	if source.baseFormat != "" && b.createsQcow2(ctx, img) {
		if err := linkOrCopy(ctx, source.basePath(), filepath.Join(dir, baseFile(source.baseFormat))); err != nil {
			return err
		}
		args = append(args, "-o", "backing_file="+baseFile(source.baseFormat)+",backing_fmt="+source.baseFormat)
	}
	return b.convert(ctx, dir, img, usage, append(args, source.operand(concurrent))...)
}

// convert creates the content of a new image in dir. source are the arguments of qemu-img for content with that usage.
func (b *Backend) convert(ctx context.Context, dir string, img storage.Image, usage storage.Usage, source ...string) error {
	format, path := "raw", filepath.Join(dir, DataFile)
	if b.createsQcow2(ctx, img) {
		format, path = "qcow2", filepath.Join(dir, Qcow2File)
	}
	args := []string{"convert", "-q", "--force-share", "-O", format}
	if !img.Thick && hasReflinks(ctx, dir) {
		args = append(args, "-C") // shares the blocks
	} else if err := b.Reserve(ctx, usage.Used); err != nil {
		return err
	}
	if err := os.WriteFile(path, nil, 0o600); err != nil { // qemu-img keeps the mode
		return err
	}
	if _, err := storage.Run(ctx, "qemu-img", append(append(args, source...), path)...); err != nil {
		return err
	}
	// QEMU has read a snapshot with the current size of its image.
	if _, err := storage.Run(ctx, "qemu-img", "resize", "-q", "--shrink", "-f", format, path, strconv.FormatInt(usage.Bytes, 10)); err != nil {
		return err
	}
	if format == "raw" {
		return b.extend(ctx, path, 0, img)
	}
	return b.Grow(ctx, img)
}
