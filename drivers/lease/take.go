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

// Take takes the lease of a directory, and waits as long as somebody else may have it. from has
// given it up to this holder, if it still has it; "": nobody has. told, may be nil, gets words for people
// while it waits, and at the end of a wait how the lease was come by.
func Take(ctx context.Context, dir string, me Holder, from string, told func(string)) (*Lease, error) {
	if told == nil {
		told = func(string) {}
	}
	var last *entry
	var since time.Duration // last was seen first; by then it was on the storage
	waited, alive := false, false
	for {
		now := clock() // by then it has not changed, if it is the same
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
				continue // somebody was faster
			}
			if err == nil && waited {
				told(e.how())
			}
			return l, err
		}
		waited = true
		told(e.wait(left, alive))
		select {
		case <-time.After(min(left, me.pulse())):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// pulse is how often a lease is renewed, and looked at.
func (h *Holder) pulse() time.Duration { return min(h.Term/10, 5*time.Second) }

// who names a holder for people.
func (e *entry) who() string {
	if e.by.ID == "" {
		return "somebody whose name cannot be read"
	}
	return "node " + e.by.Node + " (" + e.by.ID + ")"
}

func (e *entry) wait(left time.Duration, alive bool) string {
	if alive {
		return "waits for the lease of " + e.who() + ", which renews it"
	}
	return fmt.Sprintf("waits for the lease of %s: runs out in %d s", e.who(), int(left.Seconds())+1)
}

func (e *entry) how() string {
	if e.free {
		return "the lease was given back by " + e.who()
	}
	return "the lease of " + e.who() + " has run out"
}

// Remove removes a directory with all that is in it, and those above it that are empty then, up
// to root. Nothing is done unless the last who had its lease is known by an ID that begins so:
// it is another's now.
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
