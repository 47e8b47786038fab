// Package pack reads, renders and checks packs: directories of jobs and resources that share their
// variables. It also holds the built-in catalogue. It needs no cluster; server/internal/packs
// installs what it renders.
package pack

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/lib/textenc"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Limits of a pack.
const (
	MaxFiles = 256
	MaxSize  = 1 << 20 // bytes in all files
	maxPath  = 200
)

// exampleValues is the file whose values lint uses.
const exampleValues = "example.vars.hcl"

// Pack is the files of a pack, by path.
type Pack struct{ files map[string][]byte }

// belongs reports whether a file in a pack's directory is part of the pack. Users' own files of
// values are not, because they must not be published.
func belongs(name string) bool {
	switch {
	case strings.HasPrefix(path.Base(name), "."):
		return false
	case strings.Contains(name, "/"):
		return strings.HasPrefix(name, "files/")
	}
	return name == "README.md" || name == exampleValues || path.Ext(name) == ".hcl" && !strings.Contains(name, ".vars.")
}

// New returns the pack that consists of files.
func New(files []*berthv1.PackFile) (*Pack, error) {
	p, size := &Pack{files: map[string][]byte{}}, 0
	for _, f := range files {
		name := f.GetName()
		_, repeated := p.files[name]
		switch size += len(f.GetData()); {
		case !fs.ValidPath(name) || len(name) > maxPath || !belongs(name):
			return nil, problem.New(problem.Invalid, "files", "a pack cannot contain the file %.200q", name).WithRemedy("use *.hcl, README.md and the directory files/")
		case repeated:
			return nil, problem.New(problem.Invalid, "files", "the file %q is listed twice", name)
		case size > MaxSize || len(p.files) == MaxFiles:
			return nil, errTooLarge()
		}
		p.files[name] = f.GetData()
	}
	if _, ok := p.files["pack.hcl"]; !ok {
		return nil, problem.New(problem.Invalid, "", "the pack has no file pack.hcl").WithRemedy("berth pack init creates a pack")
	}
	if err := p.addLibrary(); err != nil {
		return nil, err
	}
	return p, nil
}

func errTooLarge() error {
	return problem.New(problem.Invalid, "", "the pack has more than %d files or %d MiB", MaxFiles, MaxSize>>20).
		WithRemedy("put large files in an image, or download them with an artifact block")
}

// Load reads the pack at the root of a file system.
func Load(dir fs.FS) (*Pack, error) {
	var files []*berthv1.PackFile
	size := 0
	err := fs.WalkDir(dir, ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil || name == ".":
			return err
		case entry.IsDir() && name != "files" && (!strings.Contains(name, "/") || !belongs(name)):
			return fs.SkipDir
		case entry.IsDir() || !belongs(name):
			return nil
		}
		data, err := readRegular(dir, name)
		if size += len(data); size > MaxSize || len(files) == MaxFiles {
			return errTooLarge()
		}
		files = append(files, &berthv1.PackFile{Name: name, Data: unixText(name, data)})
		return err
	})
	if cause, ok := errors.AsType[*fs.PathError](err); ok {
		return nil, problem.New(problem.Invalid, cause.Path, "cannot read the file: %w", cause.Err)
	} else if err != nil {
		return nil, err
	}
	return New(files)
}

// unixText removes the CRLF line ends and the byte order mark that Windows adds, from scripts and
// from HCL files, whose heredocs may be scripts. A shell can run neither.
func unixText(name string, data []byte) []byte {
	text := textenc.TrimBOM(data)
	if ext := path.Ext(name); ext != ".hcl" && ext != ".sh" && !bytes.HasPrefix(text, []byte("#!")) {
		return data
	}
	if first, _, _ := bytes.Cut(text, []byte("\n")); !bytes.HasSuffix(first, []byte("\r")) {
		return text // a later CR is intended
	}
	return bytes.ReplaceAll(text, []byte("\r\n"), []byte("\n"))
}

func readRegular(dir fs.FS, name string) ([]byte, error) {
	if info, err := fs.Stat(dir, name); err != nil {
		return nil, err
	} else if !info.Mode().IsRegular() { // opening a FIFO would block
		return nil, &fs.PathError{Path: name, Err: errors.New("it is not a regular file")}
	}
	f, err := dir.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, MaxSize+1))
}

// Files returns the files by name.
func (p *Pack) Files() (files []*berthv1.PackFile) {
	for _, name := range slices.Sorted(maps.Keys(p.files)) {
		files = append(files, &berthv1.PackFile{Name: name, Data: p.files[name]})
	}
	return files
}
