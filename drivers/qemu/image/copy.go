package image

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/berthd/berth/internal/image/diskimage"
	"github.com/berthd/berth/internal/lib/atomicfile"
)

// Create creates an empty target for a disk copy. backing, if not empty, is the relative name of
// its backing file, which need not exist.
func Create(ctx context.Context, path, format string, bytes int64, backing string) error {
	args := []string{"create", "-q", "-f", format}
	if backing != "" {
		args = append(args, "-u", "-b", backing, "-F", "qcow2")
	}
	if err := qemuImg(ctx, convertLimits(bytes), append(args, path, fmt.Sprint(bytes))...); err != nil {
		return fmt.Errorf("creating the copy's file: %w", noSpace(err))
	}
	return nil
}

// Join flattens the qcow2 layers in files, oldest first, into one file of the given format
// ("qcow2", "raw" or "vmdk"). Backing files named in the headers are not opened.
func Join(ctx context.Context, files []string, format, to string) error {
	bytes, err := virtualSize(files[len(files)-1])
	if err != nil {
		return err
	}
	var chain any
	for _, f := range files {
		chain = map[string]any{"driver": "qcow2", "backing": chain, "file": map[string]any{"driver": "file", "filename": f}}
	}
	source, err := json.Marshal(chain)
	if err != nil {
		return err
	}
	return convert(ctx, bytes, format, to, "json:"+string(source))
}

// FromSnapshot writes a disk's internal snapshot to a file. QEMU may have the disk open, because a
// snapshot's data is immutable.
func FromSnapshot(ctx context.Context, path, snapshot string, bytes int64, format, to string) error {
	return convert(ctx, bytes, format, to, "-U", "-l", "snapshot.name="+snapshot, "-f", "qcow2", path)
}

func convert(ctx context.Context, bytes int64, format, to string, source ...string) error {
	args := []string{"convert", "-q", "-O", format}
	if format == "vmdk" {
		args = append(args, "-o", "subformat=streamOptimized") // required in an OVA
	}
	if err := qemuImg(ctx, convertLimits(bytes), append(append(args, source...), to)...); err != nil {
		return fmt.Errorf("copying a disk: %w", noSpace(err))
	}
	return atomicfile.Sync(to)
}

// OnBase rebases a standalone qcow2 onto a base in the same directory, so that only the
// differences use space.
func OnBase(ctx context.Context, path, base, format string) error {
	bytes, err := virtualSize(path)
	if err != nil {
		return err
	}
	if err := qemuImg(ctx, convertLimits(bytes), "rebase", "-f", "qcow2", "-b", "./"+filepath.Base(base), "-F", format, path); err != nil {
		return fmt.Errorf("rebasing a disk onto its image: %w", noSpace(err))
	}
	return atomicfile.Sync(path)
}

// Measure returns the size of a qcow2 that holds the data of a disk and of its base image. QEMU may
// have the disk open.
func Measure(ctx context.Context, path, format string) (uint64, error) {
	var size struct{ Required uint64 }
	out, err := runChild(exec.CommandContext(ctx, "qemu-img", "measure", "-U", "-f", format, "-O", "qcow2", "--output=json", path))
	if err == nil {
		err = json.Unmarshal([]byte(out), &size)
	}
	if err != nil {
		return 0, fmt.Errorf("measuring %s: %w: %s", filepath.Base(path), err, firstLine(out))
	}
	return size.Required, nil
}

// virtualSize returns the virtual size of a qcow2, which may have a backing file.
func virtualSize(path string) (int64, error) {
	f, err := os.Open(path)
	if err != nil {
		return 0, fmt.Errorf("reading a copy: %w", err)
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return 0, fmt.Errorf("reading a copy: %w", err)
	}
	bytes, _, err := diskimage.Overlay(f, info.Size())
	if err != nil {
		return 0, fmt.Errorf("%s: %w", filepath.Base(path), err)
	}
	return bytes, nil
}
