package directory

import (
	"errors"
	"os"
	"path/filepath"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/agent/internal/storage/tree"
	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/storage/persist"
	"github.com/berthd/berth/problem"
)

// The content of an instance's volume is moved into the directory of the allocation that uses it, because tasks find it
// there, and a mount would be lost at a reboot. A link records that place before the move. The link counts only while
// the content is not in its own place, so a crash between any two steps leaves the content where Path finds it.

const (
	loanLink = "lent"
	// noteFile describes an instance's volume to the servers; see package disks.
	noteFile = "instance.json"
)

// loans guards the moves of content between a volume's directory and an allocation's.
var loans sync.Mutex

// home returns the place of an image's content while it is not lent.
func (b *Backend) home(img storage.Image) string { return filepath.Join(b.dir(img), filesDir) }

// Path returns the directory with an image's content, which may not exist. A task can replace the content of a lent
// image with a symbolic link.
func (b *Backend) Path(img storage.Image) string {
	if found, err := isDir(b.home(img)); found || err != nil {
		return b.home(img)
	}
	if target, err := os.Readlink(filepath.Join(b.dir(img), loanLink)); err == nil {
		return filepath.Join(b.dir(img), target)
	}
	return b.home(img)
}

// Borrower returns the directory to which an image's content is lent, or "".
func (b *Backend) Borrower(img storage.Image) string {
	if path := b.Path(img); path != b.home(img) && !problem.Is(b.Find(img), problem.NotFound) {
		return path
	}
	return ""
}

// CheckNotLent refuses an image that an allocation uses.
func (b *Backend) CheckNotLent(img storage.Image) error {
	if b.Borrower(img) != "" {
		return problem.New(problem.Unavailable, "", "an allocation on the volume's node has not stopped yet")
	}
	return nil
}

// Lend moves an image's content to a path in the agent's data directory, unless it is there.
func (b *Backend) Lend(img storage.Image, to string) error {
	loans.Lock()
	defer loans.Unlock()
	if b.Borrower(img) == to {
		return nil
	}
	if err := errors.Join(b.CheckNotLent(img), b.Find(img)); err != nil {
		return err
	}
	if err := b.recordLoan(img, to); err != nil {
		return err
	}
	storage.Failpoint()
	return persist.Move(b.home(img), to)
}

// Wrap makes a path in the agent's data directory the lent content of a new image. The path need not exist yet.
func (b *Backend) Wrap(img storage.Image, path string) error {
	loans.Lock()
	defer loans.Unlock()
	if b.Path(img) != path && !problem.Is(b.Find(img), problem.NotFound) {
		return problem.New(problem.Conflict, "", "the node already has a copy of volume %s", img.ID)
	}
	return b.recordLoan(img, path)
}

func (b *Backend) recordLoan(img storage.Image, to string) error {
	link := filepath.Join(b.dir(img), loanLink)
	target, err := filepath.Rel(b.dir(img), to) // so that the data directory can move
	if current, _ := os.Readlink(link); err != nil || current == target {
		return err
	}
	if err := errors.Join(persist.MkdirAll(b.dir(img), 0o700), removeFile(link)); err != nil {
		return err
	}
	return errors.Join(os.Symlink(target, link), atomicfile.Sync(b.dir(img)))
}

// Reclaim undoes Lend or Wrap, if the image is lent to the path.
func (b *Backend) Reclaim(img storage.Image, from string) error {
	loans.Lock()
	defer loans.Unlock()
	if b.Path(img) != from {
		return nil
	}
	if b.Borrower(img) == from {
		if err := persist.Move(from, b.home(img)); err != nil {
			return err
		}
	}
	storage.Failpoint()
	return b.endLoan(img, from)
}

// Abandon is like Reclaim, but leaves any content at the path, so the image no longer has any.
func (b *Backend) Abandon(img storage.Image, from string) error {
	loans.Lock()
	defer loans.Unlock()
	if b.Path(img) != from {
		return nil
	}
	return b.endLoan(img, from)
}

func (b *Backend) endLoan(img storage.Image, from string) error {
	tree.Evict(from)
	tree.Evict(persist.GuardedDir(from))
	tree.Evict(b.home(img))
	return removeFile(filepath.Join(b.dir(img), loanLink))
}

// Import makes a directory the content of an image that has none.
func (b *Backend) Import(img storage.Image, dir string) error {
	if err := persist.MkdirAll(b.dir(img), 0o700); err != nil {
		return err
	}
	storage.Failpoint()
	return persist.Move(dir, b.home(img))
}

// Rename changes the ID of an image that is not lent.
func (b *Backend) Rename(img storage.Image, id string) error {
	loans.Lock()
	defer loans.Unlock()
	if err := b.CheckNotLent(img); err != nil {
		return err
	}
	return persist.Move(b.dir(img), b.dir(storage.Image{ID: id}))
}

// NotePath returns the file that describes an instance's volume. It is deleted with the image.
func (b *Backend) NotePath(img storage.Image) string { return filepath.Join(b.dir(img), noteFile) }

// Noted returns the IDs of the images that have a note, with or without content.
func (b *Backend) Noted() []string {
	return b.entries(filepath.Join(b.root, dataDir), func(id string) bool {
		_, err := os.Lstat(b.NotePath(storage.Image{ID: id}))
		return err == nil && id[0] != '.'
	})
}

// RemoveIfEmpty removes the note and the directory of an image that has no content.
func (b *Backend) RemoveIfEmpty(img storage.Image) {
	loans.Lock()
	defer loans.Unlock()
	if problem.Is(b.Find(img), problem.NotFound) {
		atomicfile.Clean(b.dir(img))
		for _, name := range []string{loanLink, labelFile, noteFile, ""} {
			_ = os.Remove(filepath.Join(b.dir(img), name)) // anything else keeps the directory
		}
	}
}

// WatchUnlent returns a function that fails once an image has been lent, even if it has been reclaimed since.
func (b *Backend) WatchUnlent(img storage.Image) (check func() error) {
	var before unix.Stat_t
	first := unix.Lstat(b.home(img), &before)
	return func() error {
		var now unix.Stat_t
		if first != nil || unix.Lstat(b.home(img), &now) != nil || now.Ino != before.Ino || now.Ctim != before.Ctim { // a rename changes the ctime
			return problem.New(problem.Unavailable, "", "an allocation has used volume %s during its backup", img.Label)
		}
		return nil
	}
}
