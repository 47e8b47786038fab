package directory

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// names guards the entries NAMESPACE/NAME, which pass from one volume to another.
var names sync.Mutex

func validNamespace(name string) bool {
	return name != "" && strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789-") == ""
}

// named returns the entry for a storage.Image.Label.
func (b *Backend) named(label string) (string, error) {
	if namespace, name, _ := strings.Cut(label, "/"); !validNamespace(namespace) || !berthv1.ValidVolumeName(name) {
		return "", problem.New(problem.Invalid, "name", "invalid volume name %.160q", label)
	}
	return filepath.Join(b.root, label), nil
}

// linkTarget is relative, so that the data directory can move.
func linkTarget(img storage.Image) string { return filepath.Join("..", dataDir, img.ID, filesDir) }

func linksTo(link string, img storage.Image) bool {
	target, _ := os.Readlink(link) // empty for anything but a link
	return target == linkTarget(img)
}

func removeFile(path string) error {
	if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func (b *Backend) label(img storage.Image) string {
	text, _ := os.ReadFile(filepath.Join(b.dir(img), labelFile)) // without it, there is no link
	return strings.TrimSpace(string(text))
}

func (b *Backend) writeLabel(img storage.Image) error {
	return atomicfile.Write(filepath.Join(b.dir(img), labelFile), []byte(img.Label+"\n"), 0o600, atomicfile.SyncDir)
}

// Link stores the label of a complete image, and makes that name its only link. It takes the name from another
// volume, but not from a directory that has yet to be adopted.
func (b *Backend) Link(img storage.Image) error {
	link, err := b.named(img.Label)
	if err != nil {
		return err
	}
	names.Lock()
	defer names.Unlock()
	if b.label(img) != img.Label {
		if err := b.unlink(img); err != nil {
			return err
		}
		if err := b.writeLabel(img); err != nil {
			return err
		}
	}
	if linksTo(link, img) || awaitsAdoption(link) {
		return nil
	}
	if err := errors.Join(os.MkdirAll(filepath.Dir(link), 0o700), removeFile(ownerFile(link)), removeFile(link)); err != nil {
		return err
	}
	return os.Symlink(linkTarget(img), link)
}

// Linked returns the content to which a name links, or "".
func (b *Backend) Linked(namespace, name string) string {
	link, _ := b.named(namespace + "/" + name) // empty for an invalid name
	target, err := os.Readlink(link)
	if err != nil {
		return ""
	}
	return filepath.Join(filepath.Dir(link), target)
}

// Unlink removes an image's link, if it has one.
func (b *Backend) Unlink(img storage.Image) error {
	names.Lock()
	defer names.Unlock()
	return b.unlink(img)
}

func (b *Backend) unlink(img storage.Image) error {
	if link, err := b.named(b.label(img)); err == nil && linksTo(link, img) {
		return errors.Join(removeFile(ownerFile(link)), removeFile(link))
	}
	return nil
}
