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

// manifestFile is the name of the file that describes a backup and marks it complete.
const manifestFile = "manifest.json"

// maxManifest is the maximum size of a manifest in bytes.
const maxManifest = 4 << 20

// list reads a VM's backups, oldest first, and marks the broken ones.
func list(ctx context.Context, s location) ([]*berthv1.Backup, error) {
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
			b = &berthv1.Backup{Id: id, Time: timeOf(id), FormatVersion: b.GetFormatVersion(), Broken: problem.From(err).Reason}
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

// read reads a manifest and checks that its files exist.
func read(ctx context.Context, s location, id string) (*berthv1.Backup, error) {
	r, err := s.open(ctx, id, manifestFile)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	text, err := io.ReadAll(io.LimitReader(r, maxManifest))
	if err != nil {
		return nil, fmt.Errorf("reading the manifest: %w", err)
	}
	b, err := decodeManifest(text)
	if err != nil {
		return b, err
	}
	if b.GetId() != id || len(b.Files()) == 0 {
		return nil, problem.New(problem.Invalid, "", "the manifest belongs to another backup")
	}
	for _, d := range b.Files() {
		if !isPathElement(d.GetFile()) {
			return nil, problem.New(problem.Invalid, "", "the manifest has an invalid file name %q", d.GetFile())
		}
		size, err := s.size(ctx, id, d.GetFile())
		if err == nil && size != d.GetSize() {
			err = problem.New(problem.Invalid, "", "backup file %s has %d bytes, not %d", d.GetFile(), size, d.GetSize())
		}
		if err != nil {
			b.Broken = problem.From(err).Reason
		}
	}
	return b, nil
}

// chainOf returns a backup and its ancestors, starting with the full backup.
func chainOf(all []*berthv1.Backup, id string) ([]*berthv1.Backup, error) {
	var chain []*berthv1.Backup
	for next := id; len(chain) <= len(all); {
		i := slices.IndexFunc(all, func(b *berthv1.Backup) bool { return b.GetId() == next })
		switch {
		case len(all) == 0:
			return nil, problem.New(problem.NotFound, "id", "the VM has no backups in this location").WithRemedy("create one with berth backup create")
		case i < 0 && next == id:
			return nil, problem.New(problem.NotFound, "id", "the VM has no backup %q", id).WithRemedy("list the backups with berth backup list")
		case i < 0:
			return nil, problem.New(problem.Conflict, "id", "parent backup %s is missing", next)
		case all[i].GetBroken() != "" && next == id:
			return nil, problem.New(problem.Conflict, "id", "backup %s is broken: %s", id, all[i].GetBroken())
		case all[i].GetBroken() != "":
			return nil, problem.New(problem.Conflict, "id", "parent backup %s is broken: %s", next, all[i].GetBroken())
		}
		chain = append(chain, all[i])
		if next = all[i].GetParent(); next == "" || hasParts(all[i]) {
			slices.Reverse(chain)
			return chain, nil
		}
	}
	return nil, problem.New(problem.Invalid, "id", "backup %s is its own ancestor", id)
}

func checksumFile(ctx context.Context, path string, progress func(done, total uint64)) (uint64, string, error) {
	f, err := os.Open(path)
	if err != nil {
		return 0, "", problem.New(problem.Unavailable, "", "reading a copy: %w", err)
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return 0, "", problem.New(problem.Unavailable, "", "reading a copy: %w", err)
	}
	return checksumReader(ctx, f, uint64(info.Size()), progress)
}

// checksumReader returns the size and checksum of r's content.
func checksumReader(ctx context.Context, r io.Reader, total uint64, progress func(done, total uint64)) (size uint64, sum string, err error) {
	h := sha256.New()
	buf := make([]byte, 1<<20)
	for {
		n, err := r.Read(buf)
		_, _ = h.Write(buf[:n]) // never fails
		size += uint64(n)
		progress(size, max(total, size))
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
