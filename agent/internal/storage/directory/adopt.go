package directory

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/lib/jsonfile"
	"github.com/berthd/berth/internal/storage/persist"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Releases up to feature level 4 stored the content at NAMESPACE/NAME, and reported those names with the node. The
// leader has each one adopted, converts its record, and then has the name released. Until then the node reports the
// name and tasks mount it, so no step interrupts a workload, and any step can be repeated.

// owner tells the namespace of an earlier release's directory from others of the same name. The zero value
// matches every namespace.
type owner struct {
	// NamespaceID is Namespace.id.
	NamespaceID string `json:"namespace_id"`
	// JobNamespaceID is the Job.namespace_id of the namespace's jobs.
	JobNamespaceID string `json:"job_namespace_id,omitempty"`
}

func ownerFile(entry string) string {
	return filepath.Join(filepath.Dir(entry), ".owner-"+filepath.Base(entry))
}

// readOwner returns the owner of an entry NAMESPACE/NAME. A damaged record matches no namespace.
func readOwner(entry string) (o owner) {
	if err := jsonfile.Read(ownerFile(entry), &o); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return owner{"unreadable", "unreadable"}
	}
	return o
}

// awaitsAdoption reports whether an entry is a directory, or the link of an adopted one that has not been released.
func awaitsAdoption(entry string) bool {
	info, err := os.Lstat(entry)
	if err != nil || info.Mode().Type() != fs.ModeSymlink {
		return err == nil && info.IsDir()
	}
	_, err = os.Lstat(ownerFile(entry))
	return err == nil
}

// entries returns the valid names in a directory.
func (b *Backend) entries(dir string, valid func(string) bool) (all []string) {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, unix.ENOTDIR) {
		b.log.Warn("cannot list volumes", "error", err)
	}
	for _, e := range entries {
		if valid(e.Name()) {
			all = append(all, e.Name())
		}
	}
	return all
}

// Unadopted returns the names for Node.volumes. Any beyond its limit follow when others have been released.
func (b *Backend) Unadopted() (all []*berthv1.Volume) {
	for _, namespace := range b.entries(b.root, validNamespace) {
		for _, name := range b.entries(filepath.Join(b.root, namespace), berthv1.ValidVolumeName) {
			if path := filepath.Join(b.root, namespace, name); awaitsAdoption(path) {
				v := &berthv1.Volume{Namespace: namespace, NamespaceId: readOwner(path).NamespaceID, Name: name, Type: berthv1.VolumeNamed, Path: path}
				if b.Linked(namespace, name) != "" { // so that the name gets no second record
					v.State = &berthv1.VolumeState{Directory: true}
				}
				all = append(all, v)
			}
		}
	}
	return all[:min(len(all), berthv1.MaxNodeVolumes)]
}

// UnadoptedPath returns the content for a name in Unadopted, or "" for any other. jobNamespaceID is the
// Job.namespace_id of the job that mounts it.
func (b *Backend) UnadoptedPath(namespace, name, jobNamespaceID string) (string, error) {
	entry, err := b.named(namespace + "/" + name)
	if err != nil {
		return "", err
	}
	names.Lock()
	defer names.Unlock()
	if !awaitsAdoption(entry) {
		return "", nil
	}
	// A restored snapshot assigns allocations before the servers have seen the node's volumes.
	if o := readOwner(entry); o != (owner{}) && o.JobNamespaceID != jobNamespaceID {
		return "", errors.New("its data belongs to another namespace of this name")
	}
	return filepath.EvalSymlinks(entry)
}

// Adopt makes the directory that has an image's label the content of that image, unless the image exists. Mounts
// of the directory stay valid.
func (b *Backend) Adopt(img storage.Image) error {
	entry, err := b.named(img.Label)
	if err != nil {
		return err
	}
	names.Lock()
	defer names.Unlock()
	missing := b.Find(img)
	if !problem.Is(missing, problem.NotFound) {
		return missing
	}
	if found, err := isDir(entry); err != nil {
		return err
	} else if !found {
		return missing
	}
	if _, err := os.Lstat(ownerFile(entry)); errors.Is(err, fs.ErrNotExist) {
		if err := jsonfile.Write(ownerFile(entry), owner{}, 0o600, atomicfile.SyncDir); err != nil {
			return err
		}
	}
	if err := b.createParent(img); err != nil {
		return err
	}
	return explainMove(entry, exchange(entry, b.Path(img), linkTarget(img)))
}

// createParent creates an image without its content.
func (b *Backend) createParent(img storage.Image) error {
	storage.Failpoint()
	if err := persist.MkdirAll(b.dir(img), 0o700); err != nil {
		return err
	}
	return errors.Join(b.writeLabel(img), removeFile(b.Path(img))) // the link of an interrupted exchange
}

// exchange moves a directory, and leaves a link in its place. That is one step if the filesystem supports it.
func exchange(from, to, target string) error {
	if err := os.Symlink(target, to); err != nil {
		return err
	}
	storage.Failpoint()
	switch err := unix.Renameat2(unix.AT_FDCWD, from, unix.AT_FDCWD, to, unix.RENAME_EXCHANGE); {
	case err == nil:
		storage.Failpoint()
		return errors.Join(atomicfile.Sync(filepath.Dir(to)), atomicfile.Sync(filepath.Dir(from)))
	case !errors.Is(err, unix.EINVAL):
		return &os.LinkError{Op: "rename", Old: from, New: to, Err: err}
	}
	if err := os.Remove(to); err != nil {
		return err
	}
	if err := persist.Move(from, to); err != nil {
		return err
	}
	return os.Symlink(target, from)
}

func explainMove(entry string, err error) error {
	if errors.Is(err, unix.EXDEV) || errors.Is(err, unix.EBUSY) {
		return problem.New(problem.Conflict, "", "%s is on a filesystem of its own", entry).
			WithRemedy("mount that filesystem elsewhere and make it a host volume, or replace the mount with a copy of its files")
	}
	return err
}

// Release removes an image's label from Unadopted. If that is a directory that no record has adopted, it becomes
// the content of the image, which is then data without a record.
func (b *Backend) Release(img storage.Image) error {
	entry, err := b.named(img.Label)
	if err != nil {
		return err
	}
	names.Lock()
	defer names.Unlock()
	if found, err := isDir(entry); err != nil {
		return err
	} else if found {
		if err := b.createParent(img); err != nil {
			return err
		}
		if err := persist.Move(entry, b.Path(img)); err != nil {
			return errors.Join(explainMove(entry, err), os.Remove(filepath.Join(b.dir(img), labelFile)), os.Remove(b.dir(img)))
		}
		b.log.Warn("another volume or namespace has the name of a directory; keeping it as data without a record", "volume", img.Label, "id", img.ID)
	}
	return removeFile(ownerFile(entry))
}

// ResumeDeletions completes the deletions that an earlier release had begun.
func (b *Backend) ResumeDeletions() {
	for _, namespace := range b.entries(b.root, validNamespace) {
		if err := persist.Resume(filepath.Join(b.root, namespace)); err != nil {
			b.log.Warn("cannot finish deleting a volume", "error", err)
		}
	}
}
