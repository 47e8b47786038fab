package vmimport

import (
	"context"
	"fmt"

	"github.com/berthd/berth/internal/image/diskimage"
	"github.com/berthd/berth/internal/lib/bytesize"
	"github.com/berthd/berth/internal/vm/vmdef"
)

// content writes a disk to a sink, without committing it.
type content func(ctx context.Context, to sink) error

// openDisk opens an image, and records its size in d.
func openDisk(d *vmdef.Disk, p *diskimage.Part, format string) (content, error) {
	image, err := diskimage.OpenDisk(p, diskimage.Format(format))
	if err != nil {
		return nil, err
	}
	d.Bytes, d.Layered, d.Raw = image.Size, image.Parents > 0, image.Size == p.Size
	return func(ctx context.Context, to sink) error { return image.Copy(ctx, to.write) }, nil
}

// sourceOf returns a source whose disks are files. It copies them one after another.
func (f *files) sourceOf(vm *vmdef.VM, open func(*vmdef.Disk) (content, error)) *Source {
	s, contents := &Source{VM: vm}, make([]content, len(vm.Disks))
	for i, d := range vm.Disks {
		var err error
		declared := d.Bytes
		if d.Path == "" {
			contents[i] = func(context.Context, sink) error { return nil }
		} else if contents[i], err = open(d); err != nil {
			s.Problems = append(s.Problems, aboutDisk(d, err))
		} else if bytesize.CeilMiB(d.Bytes) < bytesize.CeilMiB(declared) {
			vm.Notef("Disk %.80s has %d bytes, but the definition specifies %d. Check that its image is complete.", d.Label, d.Bytes, declared)
		}
		for _, s := range f.substitutes {
			vm.Notef("Disk %.80s uses %.300s in place of %.300s. Check that it is the same file.", d.Label, s.path, s.name)
		}
		f.substitutes = nil
	}
	s.copy = func(ctx context.Context, sinks []sink) error {
		for i, to := range sinks {
			if to == nil {
				continue
			}
			err := contents[i](ctx, to)
			if err == nil {
				err = f.checkUnchanged()
			}
			if err == nil {
				err = to.commit()
			}
			if err != nil {
				return aboutDisk(vm.Disks[i], err)
			}
		}
		return nil
	}
	return s
}

func aboutDisk(d *vmdef.Disk, err error) error { return fmt.Errorf("disk %s: %w", d.Label, err) }
