package debimage

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/internal/lib/debs"
)

var errTooLarge = fmt.Errorf("the unpacked packages exceed %d GiB", maxUnpacked>>30)

// merged lists the top-level directories that are links into /usr.
var merged = []string{"bin", "sbin", "lib", "lib64"}

// omitted lists the directories of which an image has only the copyright notices.
var omitted = []string{"usr/share/doc/", "usr/share/man/", "usr/share/info/", "usr/share/locale/", "usr/share/lintian/"}

// rootFS writes a root filesystem as a tar archive. The first entry with a name wins. The first error
// makes later writes do nothing, and is returned by addPackage and finish.
type rootFS struct {
	w     *tar.Writer
	err   error
	size  int64
	types map[string]byte // of the entries written, by name

	status       bytes.Buffer // dpkg's database
	certificates [][]byte     // in PEM
	alternatives []alternative
}

func newRootFS(w io.Writer) *rootFS {
	r := &rootFS{w: tar.NewWriter(w), types: map[string]byte{}}
	r.addSkeleton()
	return r
}

// canonical returns a path relative to the root, with /usr merged. It is empty for the root itself.
func canonical(name string) string {
	name = path.Clean("/" + name)[1:]
	if top, _, _ := strings.Cut(name, "/"); slices.Contains(merged, top) {
		return "usr/" + name
	}
	return name
}

func (r *rootFS) has(name string) bool {
	_, ok := r.types[name]
	return ok
}

// add writes an entry and its missing parents. Root owns it, and everyone can read it.
func (r *rootFS) add(h tar.Header, content io.Reader) {
	if r.err != nil || r.has(h.Name) {
		return
	}
	if parent := path.Dir(h.Name); parent != "." {
		r.addDir(parent, 0o755)
	}
	if r.size += h.Size; r.size > maxUnpacked {
		r.err = errTooLarge
	}
	if r.types[h.Name] = h.Typeflag; h.ModTime.IsZero() {
		h.ModTime = time.Unix(0, 0)
	}
	if r.err == nil {
		r.err = r.w.WriteHeader(&h)
	}
	if r.err == nil && h.Size > 0 {
		_, r.err = io.Copy(r.w, content)
	}
}

func (r *rootFS) addDir(name string, mode int64) {
	r.add(tar.Header{Typeflag: tar.TypeDir, Name: name, Mode: mode}, nil)
}

func (r *rootFS) addLink(name, target string) {
	r.add(tar.Header{Typeflag: tar.TypeSymlink, Name: name, Linkname: target, Mode: 0o777}, nil)
}

func (r *rootFS) addFile(name string, content []byte) {
	r.add(tar.Header{Typeflag: tar.TypeReg, Name: name, Mode: 0o644, Size: int64(len(content))}, bytes.NewReader(content))
}

func (r *rootFS) addPackage(ctx context.Context, file string) error {
	err := debs.Read(ctx, file, debs.Control, func(in io.Reader) error { return eachEntry(in, r.addControl) })
	if err == nil {
		err = debs.Read(ctx, file, debs.Files, func(in io.Reader) error { return eachEntry(in, r.addEntry) })
	}
	if err != nil {
		return fmt.Errorf("%s: %w", path.Base(file), err)
	}
	return nil
}

func eachEntry(archive io.Reader, use func(*tar.Header, io.Reader) error) error {
	for in := tar.NewReader(archive); ; {
		h, err := in.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err == nil {
			err = use(h, in)
		}
		if err != nil {
			return err
		}
	}
}

func (r *rootFS) addControl(h *tar.Header, content io.Reader) error {
	name := path.Base(h.Name)
	if name != "control" && name != "postinst" {
		return nil
	}
	text, err := io.ReadAll(io.LimitReader(content, 1<<20))
	if name == "control" {
		fmt.Fprintf(&r.status, "%s\nStatus: install ok installed\n\n", bytes.TrimSpace(text))
	} else {
		r.alternatives = append(r.alternatives, parseAlternatives(string(text))...)
	}
	return err
}

func (r *rootFS) addEntry(h *tar.Header, content io.Reader) error {
	name := canonical(h.Name)
	isOmitted := slices.ContainsFunc(omitted, func(dir string) bool { return strings.HasPrefix(name, dir) })
	if name == "" || isOmitted && (path.Base(name) != "copyright" || h.Typeflag != tar.TypeReg) {
		return nil
	}
	out := tar.Header{Typeflag: h.Typeflag, Name: name, Mode: 0o644, ModTime: h.ModTime}
	if h.Mode&0o100 != 0 {
		out.Mode = 0o755
	}
	switch h.Typeflag {
	case tar.TypeDir:
		r.addDir(name, 0o755)
	case tar.TypeSymlink:
		if !path.IsAbs(h.Linkname) || canonical(h.Linkname) != name { // such as /bin/x to /usr/bin/x
			r.addLink(name, h.Linkname)
		}
	case tar.TypeLink:
		if out.Linkname = canonical(h.Linkname); r.types[out.Linkname] == tar.TypeReg {
			r.add(out, nil)
		}
	case tar.TypeReg:
		if out.Size = h.Size; strings.HasPrefix(name, "usr/share/ca-certificates/") {
			pem, err := io.ReadAll(content)
			if err != nil {
				return err
			}
			r.certificates, content = append(r.certificates, pem), bytes.NewReader(pem)
		}
		r.add(out, content)
	}
	return r.err
}

// finish completes the archive.
func (r *rootFS) finish() error {
	r.addGenerated()
	if r.err != nil {
		return r.err
	}
	return r.w.Close()
}
