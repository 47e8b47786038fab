package image

import (
	"context"
	"errors"
	"os"

	"github.com/berthd/berth/internal/image/diskimage"
	"github.com/berthd/berth/internal/lib/bytesize"
	"github.com/berthd/berth/problem"
)

// inspect checks a download. It returns the disk's description and the path of its file, which
// for a compressed OVA is a new file in dir.
func (s *Store) inspect(ctx context.Context, d *download, format diskimage.Format, dir string) (info *diskimage.Info, path string, err error) {
	if !diskimage.NeedsUnpacking(d.file, d.size, format) {
		info, err = diskimage.Inspect(d.file, d.size, format)
		return info, d.file.Name(), err
	}
	var files []*os.File
	disks, err := diskimage.Unpack(d.file, d.size, func() (*scratch, error) {
		f, err := os.CreateTemp(dir, "unpacked")
		if err != nil {
			return nil, err
		}
		files = append(files, f)
		return &scratch{store: s, file: f, ctxErr: ctx.Err}, nil
	})
	for _, f := range files {
		err = errors.Join(err, f.Close())
	}
	if err != nil {
		return nil, "", noSpace(err)
	}
	if len(disks) > 1 {
		return nil, "", problem.New(problem.Invalid, "image", "the OVA has %d disks, and a URL or path can provide only one", len(disks)).
			WithRemedy("import it with berth image import NAME FILE, and set image to NAME")
	}
	return disks[0].Info, disks[0].File.file.Name(), nil
}

// scratch is a diskimage.Scratch within the store's size and free-space limits.
type scratch struct {
	store          *Store
	file           *os.File
	ctxErr         func() error
	size, reserved int64
}

func (s *scratch) ReadAt(p []byte, off int64) (int, error) { return s.file.ReadAt(p, off) }

func (s *scratch) Write(p []byte) (int, error) {
	const step = 64 << 20
	if s.size += int64(len(p)); s.size > s.store.cfg.MaxImageBytes {
		return 0, problem.New(problem.Invalid, "image", "the image unpacks to more than %s", bytesize.Format(s.store.cfg.MaxImageBytes))
	}
	if s.size > s.reserved {
		s.reserved += step
		if err := errors.Join(s.ctxErr(), s.store.ensureSpace(step)); err != nil {
			return 0, err
		}
	}
	return s.file.Write(p)
}
