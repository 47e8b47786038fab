package backup

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// manifest is the file that makes a backup of the files beside it.
const manifest = "manifest.json"

// maxManifest bounds one, in bytes.
const maxManifest = 4 << 20

// list reads a machine's backups, the oldest first, and finds out which are broken.
func list(ctx context.Context, s shelf) ([]*berthv1.Backup, error) {
	ids, err := s.ids(ctx)
	if err != nil {
		return nil, err
	}
	slices.Sort(ids)
	all := make([]*berthv1.Backup, 0, len(ids))
	for _, id := range ids {
		b, err := read(ctx, s, id)
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		if err != nil {
			b = &berthv1.Backup{Id: id, FormatVersion: b.GetFormatVersion(), Broken: problem.From(err).Reason}
		}
		all = append(all, b)
	}
	for _, b := range all {
		if _, err := chainOf(all, b.GetId()); err != nil && b.GetBroken() == "" {
			b.Broken = problem.From(err).Reason
		}
	}
	return all, nil
}

// read reads a manifest, and sees whether its files are there.
func read(ctx context.Context, s shelf, id string) (*berthv1.Backup, error) {
	r, err := s.open(ctx, id, manifest)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	text, err := io.ReadAll(io.LimitReader(r, maxManifest))
	if err != nil {
		return nil, fmt.Errorf("reading its manifest: %w", err)
	}
	b, err := manifestFrom(text)
	if err != nil {
		return b, err
	}
	if b.GetId() != id || len(b.GetDisks()) == 0 {
		return nil, problem.New(problem.Invalid, "", "its manifest is of something else")
	}
	for _, d := range b.GetDisks() {
		if !plain(d.GetFile()) {
			return nil, problem.New(problem.Invalid, "", "its manifest names a file %q", d.GetFile())
		}
		size, err := s.size(ctx, id, d.GetFile())
		if err == nil && size != d.GetSize() {
			err = problem.New(problem.Invalid, "", "its file %s has %d bytes, not %d", d.GetFile(), size, d.GetSize())
		}
		if err != nil {
			b.Broken = problem.From(err).Reason
		}
	}
	return b, nil
}

// chainOf gives a backup and those that it builds on, the full one first.
func chainOf(all []*berthv1.Backup, id string) ([]*berthv1.Backup, error) {
	var chain []*berthv1.Backup
	for next := id; len(chain) <= len(all); {
		i := slices.IndexFunc(all, func(b *berthv1.Backup) bool { return b.GetId() == next })
		switch {
		case i < 0 && next == id:
			return nil, problem.New(problem.NotFound, "id", "there is no backup %q of the machine", id).WithRemedy("berth alloc backup list shows them")
		case i < 0:
			return nil, problem.New(problem.Conflict, "id", "%s, which it builds on, is gone", next)
		case all[i].GetBroken() != "" && next == id:
			return nil, problem.New(problem.Conflict, "id", "backup %s is broken: %s", id, all[i].GetBroken())
		case all[i].GetBroken() != "":
			return nil, problem.New(problem.Conflict, "id", "%s, which it builds on, is broken: %s", next, all[i].GetBroken())
		}
		chain = append(chain, all[i])
		if next = all[i].GetParent(); next == "" {
			slices.Reverse(chain)
			return chain, nil
		}
	}
	return nil, problem.New(problem.Invalid, "id", "backup %s builds on itself", id)
}

// retire removes what is neither one of the newest nor needed by one; keep 0 keeps all.
// It removes nothing while a backup has a newer format, because its parents are unknown.
func retire(ctx context.Context, s shelf, all []*berthv1.Backup, keep int) (removed []string, err error) {
	if keep == 0 || len(all) <= keep || slices.ContainsFunc(all, hasNewerFormat) {
		return nil, nil
	}
	needed := map[string]bool{}
	for _, b := range all[len(all)-keep:] {
		chain, _ := chainOf(all, b.GetId())
		for _, part := range append(chain, b) {
			needed[part.GetId()] = true
		}
	}
	for _, b := range slices.Backward(all) { // what others build on goes last
		if needed[b.GetId()] {
			continue
		}
		if err := s.remove(ctx, b); err != nil {
			return removed, fmt.Errorf("the backup was made; removing the old one %s: %w", b.GetId(), err)
		}
		removed = append(removed, b.GetId())
	}
	return removed, nil
}

func sumOf(ctx context.Context, path string, tell func(done, total uint64)) (uint64, string, error) {
	f, err := os.Open(path)
	if err != nil {
		return 0, "", problem.New(problem.Unavailable, "", "reading a copy: %w", err)
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return 0, "", problem.New(problem.Unavailable, "", "reading a copy: %w", err)
	}
	return readAll(ctx, f, uint64(info.Size()), tell)
}

// readAll gives how much there is to read, and its sum.
func readAll(ctx context.Context, r io.Reader, total uint64, tell func(done, total uint64)) (size uint64, sum string, err error) {
	h := sha256.New()
	buf := make([]byte, 1<<20)
	for {
		n, err := r.Read(buf)
		_, _ = h.Write(buf[:n]) // never fails
		size += uint64(n)
		tell(size, max(total, size))
		switch {
		case errors.Is(err, io.EOF):
			return size, hex.EncodeToString(h.Sum(nil)), nil
		case err != nil:
			return 0, "", problem.New(problem.Unavailable, "", "reading a copy: %w", err)
		case ctx.Err() != nil:
			return 0, "", ctx.Err()
		}
	}
}
