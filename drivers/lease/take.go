package lease

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/berthd/berth/internal/persist"
)

// Take acquires the lease on a directory, waiting as long as another holder may have it. from, if
// not empty, is a holder that has handed the lease over and is not waited for. progress, if not
// nil, receives messages during the wait and one that describes how it ended.
func Take(ctx context.Context, dir string, me Holder, from string, progress func(string)) (*Lease, error) {
	if progress == nil {
		progress = func(string) {}
	}
	var last *entry
	var since time.Duration // when last was first seen; it was on the storage by then
	waited, alive := false, false
	for {
		now := clock() // if the file is the same, it was unchanged until at least now
		e, err := newest(dir)
		if err != nil {
			return nil, err
		}
		if last == nil || e.gen != last.gen || !bytes.Equal(e.raw, last.raw) {
			alive = last != nil
			last, since = e, clock()
			now = since
		}
		left := max(me.Term, e.by.Term) - (now - since)
		if e.gen == 0 || e.free || e.by.ID == me.ID || from != "" && e.by.ID == from || left <= 0 {
			l, err := claim(dir, e.gen, me)
			if errors.Is(err, os.ErrExist) {
				continue // another contender was first
			}
			if err == nil && waited {
				progress(e.how())
			}
			return l, err
		}
		waited = true
		progress(e.wait(left, alive))
		select {
		case <-time.After(min(left, me.pulse())):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// pulse is the interval for renewing and for polling a lease.
func (h *Holder) pulse() time.Duration { return min(h.Term/10, 5*time.Second) }

// who describes the holder in messages.
func (e *entry) who() string {
	if e.by.ID == "" {
		return "an unknown holder"
	}
	return "node " + e.by.Node + " (" + e.by.ID + ")"
}

func (e *entry) wait(left time.Duration, alive bool) string {
	if alive {
		return "waiting for the lease of " + e.who() + ", which is still renewing it"
	}
	return fmt.Sprintf("waiting for the lease of %s: expires in %d s", e.who(), int(left.Seconds())+1)
}

func (e *entry) how() string {
	if e.free {
		return "the lease was released by " + e.who()
	}
	return "the lease of " + e.who() + " has expired"
}

// Remove deletes a directory tree, and any parents below root that become empty. It does nothing
// unless the ID of the lease's last holder starts with prefix, because the directory then belongs
// to another holder.
func Remove(root, dir, prefix string) error {
	return RemoveWith(root, dir, prefix, func() error { return persist.Delete(slog.Default(), dir, persist.Requested("lease.Remove")) })
}

// LastHeldBy reports whether the id of the last holder of a directory's lease starts with prefix.
func LastHeldBy(dir, prefix string) (bool, error) {
	e, err := newest(dir)
	if errors.Is(err, os.ErrNotExist) {
		return false, nil
	}
	return err == nil && strings.HasPrefix(e.by.ID, prefix), err
}

// RemoveWith is like Remove, but calls remove to delete the directory while it holds the lease.
func RemoveWith(root, dir, prefix string, remove func() error) error {
	e, err := newest(dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if !strings.HasPrefix(e.by.ID, prefix) {
		return nil
	}
	if _, err := claim(dir, e.gen, e.by); errors.Is(err, os.ErrExist) {
		return nil
	} else if err != nil {
		return err
	}
	if err := remove(); err != nil {
		return err
	}
	for above := parent(dir); len(above) > len(root) && os.Remove(above) == nil; {
		above = parent(above)
	}
	return nil
}

func parent(dir string) string { return dir[:max(0, strings.LastIndexByte(dir, '/'))] }
