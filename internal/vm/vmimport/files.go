package vmimport

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"unicode/utf8"

	"github.com/berthd/berth/internal/image/diskimage"
	"github.com/berthd/berth/internal/lib/bytesize"
	"github.com/berthd/berth/internal/lib/hostos"
	"github.com/berthd/berth/internal/vm/vmdef"
	"github.com/berthd/berth/problem"
)

// files opens the files of one definition, read-only. Definitions and images are untrusted, so a file that they
// name must be in one of the roots. Otherwise an appliance could upload the user's own files into its VM.
type files struct {
	*Opener
	// roots have no symbolic links. The first is the definition's directory.
	roots []string
	// stamps has the size and modification time of each opened file.
	stamps map[string]string
	// images has the disk that each top-level image belongs to.
	images map[string]string
	// hasDevice is set if a file is a block device, whose stamp does not change with its content.
	hasDevice bool
	// substitutes has the files of the current disk that were found by the end of their names.
	substitutes []substitute
}

type substitute struct{ name, path string }

func (o *Opener) files(dir string) (*files, error) {
	f := &files{Opener: o, stamps: map[string]string{}, images: map[string]string{}}
	for _, root := range append([]string{dir}, o.Dirs...) {
		resolved, err := filepath.Abs(root)
		if err == nil {
			resolved, err = filepath.EvalSymlinks(resolved)
		}
		if err != nil {
			return nil, unreadable(root, err)
		}
		f.roots = append(f.roots, resolved)
	}
	return f, nil
}

func unreadable(name string, err error) error {
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		err = pathErr.Err
	}
	return invalid("cannot read %.300s: %s", name, err)
}

// openFile opens a regular file or a block device. Opening another kind could block.
func openFile(path string) (*os.File, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, unreadable(path, err)
	}
	if kind := info.Mode().Type(); kind != 0 && kind != fs.ModeDevice {
		return nil, invalid("%.300s is not a regular file or a block device", path)
	}
	f, err := os.Open(path)
	if err != nil {
		return nil, unreadable(path, err)
	}
	return f, nil
}

// readDefinition reads one byte more than a definition may have.
func readDefinition(path string) ([]byte, error) {
	f, err := openFile(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, vmdef.MaxBytes+1))
}

func stampOf(path string) string {
	info, err := os.Stat(path)
	if err != nil {
		return ""
	}
	return fmt.Sprint(info.Size(), info.ModTime().UnixNano())
}

func (f *files) version() string { return fmt.Sprint(f.stamps) }

// checkUnchanged returns an error if a file has changed since it was opened.
func (f *files) checkUnchanged() error {
	for _, path := range slices.Sorted(maps.Keys(f.stamps)) {
		if stampOf(path) != f.stamps[path] {
			return invalid("%s has changed during the import", path).WithRemedy("shut the source VM down, and import it again")
		}
	}
	return nil
}

// open opens a file that the user has named, or that resolve has returned.
func (f *files) open(path string) (*diskimage.Part, error) {
	file, err := openFile(path)
	if err != nil {
		return nil, err
	}
	f.opened, f.stamps[path] = append(f.opened, file), stampOf(path)
	if info, err := file.Stat(); err == nil && !info.Mode().IsRegular() {
		f.hasDevice = true
	}
	// QEMU locks byte 101 of an image that it may write to.
	if hostos.Locked(file, 101) {
		return nil, invalid("%s is in use by a running VM", path).WithRemedy("shut the VM down first")
	}
	p, err := partOf(file, filepath.Base(path))
	if err == nil {
		p.Open = func(name string) (*diskimage.Part, error) { return f.openReference(filepath.Dir(path), name) }
	}
	return p, err
}

func partOf(file *os.File, name string) (*diskimage.Part, error) {
	size, err := file.Seek(0, io.SeekEnd)
	if err != nil {
		return nil, unreadable(name, err)
	}
	var dataStart, dataEnd int64
	hole := func(off int64) (int64, bool) {
		if off < dataStart || off >= dataEnd {
			start, err := hostos.SeekData(file, off)
			if errors.Is(err, syscall.ENXIO) {
				return size - off, true
			} else if err == nil && start > off {
				return start - off, true
			}
			end, err := hostos.SeekHole(file, off)
			if dataStart, dataEnd = off, end; err != nil { // a block device
				dataEnd = size
			}
		}
		return dataEnd - off, false
	}
	return &diskimage.Part{Name: name, Data: file, Size: size, Hole: hole}, nil
}

func (f *files) openReference(dir, name string) (*diskimage.Part, error) {
	path, err := f.resolve(dir, name)
	if err != nil {
		return nil, err
	}
	return f.open(path)
}

// resolve returns the file that a file in dir names. An absolute name usually describes another computer, so unless
// it is in a root, the longest end of it that exists in a root is taken.
func (f *files) resolve(dir, name string) (string, error) {
	if !utf8.ValidString(name) {
		return "", invalid("the file name %.300q is not UTF-8 text", name).
			WithRemedy(`save the descriptor as UTF-8, or declare its encoding with a line such as encoding="windows-1252"`)
	}
	slashed := strings.ReplaceAll(name, `\`, "/")
	if strings.Contains(slashed, "://") {
		return "", invalid("%.300q is a URL", name).WithRemedy("download the file, and name it by a relative path")
	}
	candidates, absolute := []string{filepath.Join(dir, slashed)}, strings.HasPrefix(slashed, "/") || strings.Index(slashed, ":/") == 1
	if absolute {
		candidates = nil
		if path := filepath.Clean(slashed); f.contains(path) || f.contains(evalSymlinks(path)) {
			candidates = []string{path}
		}
		for rest := filepath.Clean(slashed); strings.Contains(rest, "/"); {
			_, rest, _ = strings.Cut(rest, "/")
			for _, root := range f.roots {
				candidates = append(candidates, filepath.Join(root, rest))
			}
		}
	}
	outside := invalid("%.300q is outside the source's directory", name).WithRemedy("copy the file next to the definition, or allow its directory with -dir")
	for _, candidate := range candidates {
		switch path := evalSymlinks(matchCase(candidate)); {
		case f.contains(path) && f.hides(path):
			return "", invalid("%.300q is a hidden file, or is in a hidden directory", name).WithRemedy("rename the file, or allow that directory with -dir")
		case f.contains(path):
			if absolute && path != evalSymlinks(slashed) {
				f.substitutes = append(f.substitutes, substitute{name, path})
			}
			return path, nil
		case path != "" || !f.contains(candidate):
			return "", outside
		}
	}
	if absolute && !f.contains(filepath.Clean(slashed)) {
		return "", outside
	}
	return "", problem.New(problem.NotFound, "", "file %.300q is missing", name).WithRemedy("copy all files of the VM")
}

func (f *files) contains(path string) bool {
	return slices.ContainsFunc(f.roots, func(root string) bool { return strings.HasPrefix(path, strings.TrimSuffix(root, "/")+"/") })
}

// hides reports whether every root reaches a path only through a name with a leading dot, such as .ssh.
func (f *files) hides(path string) bool {
	return !slices.ContainsFunc(f.roots, func(root string) bool {
		rest, below := strings.CutPrefix(path, strings.TrimSuffix(root, "/")+"/")
		return below && !strings.Contains("/"+rest, "/.")
	})
}

// evalSymlinks returns "" for a missing file.
func evalSymlinks(path string) string {
	resolved, _ := filepath.EvalSymlinks(path)
	return resolved
}

// matchCase returns the existing path that differs only in letter case, which Windows and macOS ignore, or else path.
func matchCase(path string) string {
	if _, err := os.Lstat(path); err == nil || path == filepath.Dir(path) {
		return path
	}
	dir := matchCase(filepath.Dir(path))
	entries, _ := os.ReadDir(dir) // the directory may be missing too
	for _, e := range entries {
		if strings.EqualFold(e.Name(), filepath.Base(path)) {
			return filepath.Join(dir, e.Name())
		}
	}
	return path
}

// openImage opens the image of a disk.
func (f *files) openImage(d *vmdef.Disk) (content, error) {
	name := d.Path
	if d.Protocol != "" {
		name = "/" + d.Protocol + "/" + name
	}
	path, err := f.resolve(f.roots[0], name)
	if err != nil && d.Protocol != "" {
		return nil, problem.New(problem.NotFound, "", "the %.20s image %.300q is not in the source's directory", d.Protocol, d.Path).
			WithRemedy("export it there as the file %.300q", filepath.Base(name))
	} else if err != nil {
		return nil, err
	}
	return f.openImageAt(d, path, d.Format)
}

func (f *files) openImageAt(d *vmdef.Disk, path, format string) (content, error) {
	if other := f.images[path]; other != "" { // VMware gives disks on different datastores the same name
		return nil, invalid("%s is already the image of disk %s", path, other).WithRemedy("keep files of the same name in directories that are named as at the source")
	}
	f.images[path] = d.Label
	p, err := f.open(path)
	if err != nil {
		return nil, err
	}
	return openDisk(d, p, format)
}

// openVolume opens the file of a Proxmox volume. One on LVM, ZFS or Ceph may have been exported with an extension.
func (f *files) openVolume(d *vmdef.Disk) (content, error) {
	formats := map[string]string{".qcow2": "qcow2", ".vmdk": "vmdk", ".raw": "raw", ".img": "raw"}
	name := d.Path
	if d.Datastore != "" {
		name = "/" + d.Datastore + "/images/" + name
	}
	for _, ext := range []string{"", ".raw", ".img", ".qcow2", ".vmdk"} {
		if path, err := f.resolve(f.roots[0], name+ext); err == nil {
			f.substitutes = nil // a volume's name is not a path
			declared, format := d.Bytes, cmp.Or(formats[strings.ToLower(filepath.Ext(name+ext))], d.Format, "raw")
			copyImage, err := f.openImageAt(d, path, format)
			if err == nil && format == "raw" && bytesize.CeilMiB(d.Bytes) < bytesize.CeilMiB(declared) { // a raw image has no other record of its size
				return nil, invalid("%s is truncated: it has %d of %d bytes", path, d.Bytes, declared).
					WithRemedy("export the volume again, or correct its size in the configuration")
			}
			return copyImage, err
		}
	}
	return nil, problem.New(problem.NotFound, "", "volume %.300q is not in the source's directory", d.Path).
		WithRemedy("copy it there, name its directory with -dir, or import a vzdump archive")
}

// temporary returns a file in $TMPDIR that disappears when it is closed.
func temporary() (*os.File, error) {
	file, err := os.CreateTemp("", "berth-import-")
	if err != nil {
		return nil, invalid("cannot create a temporary file: %s", err)
	}
	return file, os.Remove(file.Name())
}
