package vmimport

import (
	"archive/tar"
	"context"
	"errors"
	"io"

	"github.com/berthd/berth/internal/image/diskimage"
	"github.com/berthd/berth/internal/vm/vmdef"
)

// openCompressedOVA plans with the descriptor in the decompressed stream r. Only a copy extracts the archive.
func (f *files) openCompressedOVA(archive *diskimage.Part, r io.Reader) (all []*Source, _ error) {
	descriptor, err := readDescriptor(r)
	if err != nil {
		return nil, err
	}
	vms, err := vmdef.ParseOVF(descriptor)
	for i, vm := range vms {
		vm.Notef("The archive is compressed, so its disks are checked only when they are copied. That needs space for the whole archive in $TMPDIR.")
		all = append(all, &Source{VM: vm, copy: func(ctx context.Context, sinks []sink) error { return f.copyCompressed(ctx, archive, i, vm, sinks) }})
	}
	return all, err
}

func readDescriptor(r io.Reader) ([]byte, error) {
	t := tar.NewReader(r)
	for range maxMembers {
		h, err := t.Next()
		if errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return nil, errNotOVA(err)
		}
		if isMember(h) && isDescriptor(h.Name) {
			data, err := io.ReadAll(io.LimitReader(t, vmdef.MaxBytes+1))
			if err != nil {
				return nil, errNotOVA(err)
			}
			return data, nil
		}
	}
	return nil, errNoDescriptor()
}

// copyCompressed copies the VM with an index in the archive.
func (f *files) copyCompressed(ctx context.Context, archive *diskimage.Part, index int, planned *vmdef.VM, sinks []sink) error {
	plain, file, err := extract(ctx, archive.Name, readerOf(archive), true)
	if err != nil {
		return err
	}
	defer file.Close()
	if err := f.checkUnchanged(); err != nil { // the descriptor is therefore the planned one
		return err
	}
	sources, err := f.openTar(ctx, plain)
	if err != nil {
		return err
	}
	s := sources[index]
	if len(s.Problems) > 0 {
		return s.Problems[0]
	}
	for i, d := range s.VM.Disks {
		if err := checkPlannedSize(d, planned.Disks[i]); err != nil {
			return aboutDisk(d, err)
		}
	}
	return s.copy(ctx, sinks)
}
