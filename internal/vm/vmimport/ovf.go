package vmimport

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/sha1" // old manifests use it to detect corruption
	"crypto/sha256"
	"crypto/sha512"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"
	"math"
	"os"
	"path"
	"path/filepath"
	"strings"

	"github.com/klauspost/compress/gzip"
	"golang.org/x/sync/errgroup"

	"github.com/berthd/berth/internal/image/diskimage"
	"github.com/berthd/berth/internal/lib/bytesize"
	"github.com/berthd/berth/internal/lib/hostos"
	"github.com/berthd/berth/internal/vm/vmdef"
	"github.com/berthd/berth/problem"
)

// maxMembers limits the files of an OVF package.
const maxMembers = 10000

// ovfPackage is an OVA, or a descriptor with the files next to it.
type ovfPackage struct {
	*files
	member func(name string) (*diskimage.Part, error)
	// digests maps a file's name in lower case to its algorithm and digest in the manifest.
	digests map[string][2]string
}

func (f *files) openOVF(ctx context.Context, name string, descriptor []byte) ([]*Source, error) {
	p := &ovfPackage{files: f, member: func(name string) (*diskimage.Part, error) { return f.openReference(f.roots[0], name) }}
	return p.sources(ctx, filepath.Base(name), descriptor)
}

func (f *files) openOVA(ctx context.Context, name string) ([]*Source, error) {
	archive, err := f.open(name)
	if err != nil {
		return nil, err
	}
	if r, err := gzip.NewReader(readerOf(archive)); err == nil {
		return f.openCompressedOVA(archive, r)
	}
	return f.openTar(ctx, archive)
}

func (f *files) openTar(ctx context.Context, archive *diskimage.Part) ([]*Source, error) {
	members, descriptor, err := readTar(archive)
	if err != nil {
		return nil, err
	}
	p := &ovfPackage{files: f}
	p.member = func(name string) (*diskimage.Part, error) {
		m := members[strings.ToLower(path.Join(path.Dir(descriptor.Name), name))]
		if m == nil {
			return nil, problem.New(problem.NotFound, "", "file %.300q is missing from the archive", name)
		}
		m.Open = p.member
		return m, nil
	}
	data, err := io.ReadAll(io.LimitReader(readerOf(descriptor), vmdef.MaxBytes+1))
	if err != nil {
		return nil, unreadable(descriptor.Name, err)
	}
	return p.sources(ctx, path.Base(descriptor.Name), data)
}

func readerOf(p *diskimage.Part) *io.SectionReader { return io.NewSectionReader(p.Data, 0, p.Size) }

// isMember reports whether an entry is a file other than the metadata that macOS adds.
func isMember(h *tar.Header) bool {
	return h.Typeflag == tar.TypeReg && !strings.HasPrefix(path.Base(h.Name), "._")
}

func isDescriptor(name string) bool { return strings.EqualFold(path.Ext(name), ".ovf") }

func errNoDescriptor() error { return invalid("the archive has no .ovf file") }

func errNotOVA(err error) error {
	return invalid("the file is not an OVA, or is truncated: %s", err).WithRemedy("if it is a zip or xz file, unpack it first; otherwise download or export the VM again")
}

// readTar locates the members of an OVA, by their names in lower case.
func readTar(archive *diskimage.Part) (members map[string]*diskimage.Part, descriptor *diskimage.Part, _ error) {
	members = map[string]*diskimage.Part{}
	r := readerOf(archive)
	t := tar.NewReader(r)
	for range maxMembers {
		h, err := t.Next()
		switch at, _ := r.Seek(0, io.SeekCurrent); {
		case errors.Is(err, io.EOF) && descriptor == nil:
			return nil, nil, errNoDescriptor()
		case errors.Is(err, io.EOF):
			return members, descriptor, nil
		case err != nil:
			return nil, nil, errNotOVA(err)
		case h.Typeflag == tar.TypeGNUSparse || h.PAXRecords["GNU.sparse.major"]+h.PAXRecords["GNU.sparse.map"] != "":
			return nil, nil, invalid("%.300q is stored as a sparse file", h.Name).WithRemedy("extract the archive with tar, and import its .ovf file")
		case isMember(h):
			m := &diskimage.Part{Name: path.Clean(h.Name), Data: io.NewSectionReader(archive.Data, at, h.Size), Size: h.Size}
			if members[strings.ToLower(m.Name)] = m; descriptor == nil && isDescriptor(m.Name) {
				descriptor = m
			}
		}
	}
	return nil, nil, invalid("the archive has more than %d members", maxMembers)
}

// extract copies a file to a temporary one, which the caller closes.
func extract(ctx context.Context, name string, r io.Reader, compressed bool) (_ *diskimage.Part, file *os.File, err error) {
	if file, err = temporary(); err != nil {
		return nil, nil, err
	}
	defer context.AfterFunc(ctx, func() { _ = file.Close() })()
	if compressed {
		r, err = gzip.NewReader(r)
	}
	if err == nil {
		err = copyAtMost(file, r, spareBytes(file))
	}
	if err != nil {
		_ = file.Close()
		return nil, nil, invalid("cannot extract %.300s into %s: %s", name, os.TempDir(), err)
	}
	p, err := partOf(file, name)
	return p, file, err
}

// spareBytes returns nine tenths of the free space in a file's filesystem. Other programs need the rest.
func spareBytes(file *os.File) int64 {
	free, known := hostos.FreeBytes(file)
	if !known {
		return math.MaxInt64 - 1
	}
	return free / 10 * 9
}

func copyAtMost(w io.Writer, r io.Reader, limit int64) error {
	n, err := io.Copy(w, io.LimitReader(r, limit+1))
	if n > limit {
		return fmt.Errorf("it needs more than the %d MiB that can be spared; set TMPDIR to another directory", limit>>20)
	}
	return err
}

func (p *ovfPackage) sources(ctx context.Context, name string, descriptor []byte) (all []*Source, _ error) {
	vms, err := vmdef.ParseOVF(descriptor)
	if err != nil {
		return nil, err
	}
	if err := p.readManifest(strings.TrimSuffix(name, path.Ext(name)) + ".mf"); err != nil {
		return nil, err
	}
	mismatch := p.verify(ctx, name, &diskimage.Part{Data: bytes.NewReader(descriptor), Size: int64(len(descriptor))})
	for _, vm := range vms {
		s := p.sourceOf(vm, p.openDisk)
		if all = append(all, s); mismatch != nil {
			s.Problems = append(s.Problems, problem.From(mismatch).WithRemedy("if you have edited it, delete its line from the .mf file; otherwise download or export the VM again"))
		}
	}
	return all, nil
}

// readManifest reads the digests. A package need not have a manifest.
func (p *ovfPackage) readManifest(name string) error {
	manifest, err := p.member(name)
	if problem.Is(err, problem.NotFound) {
		return nil
	} else if err != nil {
		return err
	}
	data, err := io.ReadAll(io.LimitReader(readerOf(manifest), vmdef.MaxBytes+1))
	if err != nil {
		return unreadable(name, err)
	}
	text, err := vmdef.Decode(data)
	if err != nil {
		return fmt.Errorf("%s: %w", manifest.Name, err)
	}
	p.digests = map[string][2]string{}
	for line := range strings.Lines(strings.ToLower(text)) {
		digest, file, _ := strings.Cut(strings.TrimSpace(line), " ")
		algorithm, rest, _ := strings.Cut(line, "(")
		if byLength := map[int]string{40: "sha1", 64: "sha256", 128: "sha512"}[len(digest)]; byLength != "" && strings.Trim(digest, "0123456789abcdef") == "" {
			p.digests[path.Clean(strings.TrimLeft(file, " *"))] = [2]string{byLength, digest} // DIGEST  disk.vmdk
		} else if end := strings.LastIndex(rest, ")"); end > 0 { // SHA256(disk.vmdk)= DIGEST, or OpenSSL 3's SHA2-256
			p.digests[path.Clean(rest[:end])] = [2]string{strings.NewReplacer("2-", "", "-", "").Replace(strings.TrimSpace(algorithm)), strings.Trim(rest[end+1:], "= \t\n")}
		}
	}
	if len(p.digests) == 0 && strings.TrimSpace(text) != "" {
		return invalid("the manifest %.300s has no digests", name).WithRemedy("write it with sha256sum, or delete it")
	}
	return nil
}

// openDisk opens a disk's image. The copy compares it with the manifest.
func (p *ovfPackage) openDisk(d *vmdef.Disk) (content, error) {
	first, err := p.member(d.Path)
	parts, ordered := map[string]*diskimage.Part{d.Path: first}, []*diskimage.Part{first}
	if err != nil && d.Chunked {
		for parts, ordered = map[string]*diskimage.Part{}, nil; len(parts) < maxMembers; err = nil {
			name := fmt.Sprintf("%s.%09d", d.Path, len(parts))
			chunk, missing := p.member(name)
			if _, listed := p.digests[strings.ToLower(path.Clean(name))]; missing != nil && listed {
				return nil, missing
			} else if missing != nil {
				break
			}
			parts[name], ordered = chunk, append(ordered, chunk)
		}
	}
	if err != nil {
		return nil, err
	}
	copyImage := p.extracted(d, ordered)
	if len(ordered) == 1 && !d.Gzip {
		if copyImage, err = openDisk(d, recording(ordered[0], parts), d.Format); err != nil {
			return nil, err
		}
	}
	return func(ctx context.Context, to sink) error {
		g, ctx := errgroup.WithContext(ctx)
		g.Go(func() error { return copyImage(ctx, to) })
		g.Go(func() (err error) {
			for name, part := range parts {
				if err == nil {
					err = p.verify(ctx, name, part)
				}
			}
			return err
		})
		return g.Wait()
	}, nil
}

// recording returns an image that adds its extents and parents to parts when they are opened.
func recording(image *diskimage.Part, parts map[string]*diskimage.Part) *diskimage.Part {
	wrapped := *image
	wrapped.Open = func(name string) (*diskimage.Part, error) {
		part, err := image.Open(name)
		if err != nil {
			return nil, err
		}
		parts[name] = part
		return recording(part, parts), nil
	}
	return &wrapped
}

// extracted returns the content of an image that is compressed or split, and cannot be read in place.
func (p *ovfPackage) extracted(d *vmdef.Disk, parts []*diskimage.Part) content {
	return func(ctx context.Context, to sink) error {
		var readers []io.Reader
		for _, part := range parts {
			readers = append(readers, readerOf(part))
		}
		image, file, err := extract(ctx, d.Path, io.MultiReader(readers...), d.Gzip)
		if err != nil {
			return err
		}
		defer file.Close()
		image.Open = func(name string) (*diskimage.Part, error) {
			return nil, invalid("a compressed or split image cannot reference %.300q", name)
		}
		actual := *d
		copyImage, err := openDisk(&actual, image, d.Format)
		if err != nil {
			return err
		}
		if err := checkPlannedSize(&actual, d); err != nil {
			return err
		}
		return copyImage(ctx, to)
	}
}

// checkPlannedSize compares an image that could not be opened earlier with the descriptor. Exporters may round
// a capacity up, but only a raw image's size shows that it is complete.
func checkPlannedSize(actual, planned *vmdef.Disk) error {
	if have, want := bytesize.CeilMiB(actual.Bytes), bytesize.CeilMiB(planned.Bytes); have > want || have < want && actual.Raw {
		return invalid("the image has %d bytes, but the descriptor specifies %d", actual.Bytes, planned.Bytes)
	}
	return nil
}

func (p *ovfPackage) verify(ctx context.Context, name string, part *diskimage.Part) error {
	want, listed := p.digests[strings.ToLower(path.Clean(name))]
	newHash := map[string]func() hash.Hash{"sha1": sha1.New, "sha256": sha256.New, "sha512": sha512.New}[want[0]]
	if !listed {
		return nil
	} else if newHash == nil {
		return invalid("the manifest uses the unsupported hash %.20q", want[0])
	}
	const step = 16 << 20
	sum, buffer := newHash(), make([]byte, 256<<10)
	for at := int64(0); at < part.Size; at += step {
		if _, err := io.CopyBuffer(sum, io.NewSectionReader(part.Data, at, min(step, part.Size-at)), buffer); err != nil {
			return unreadable(name, err)
		} else if ctx.Err() != nil {
			return ctx.Err()
		}
	}
	if hex.EncodeToString(sum.Sum(nil)) != want[1] {
		return invalid("%.300s does not match the manifest", name).WithRemedy("download or export the VM again")
	}
	return nil
}
