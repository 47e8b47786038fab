package backup

import (
	"context"
	"errors"
	"os"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A manifest records a failed check, so that later backups do not build on the damaged file and
// retention does not count it. The record does not prevent another attempt to read the file.

// errMismatch means that a file differs from its manifest.
var errMismatch = errors.New("checksum mismatch")

// noteCheck records the outcome of reading a file of a backup, and returns err.
func noteCheck(ctx context.Context, s location, b *berthv1.Backup, file string, err error) error {
	switch {
	case errors.Is(err, errMismatch) && b.GetDamagedFile() == "":
		b.DamagedFile = file
	case err == nil && b.GetDamagedFile() == file:
		b.DamagedFile = ""
	default:
		return err
	}
	// Copies of backups may be read-only, so a failure to write is not an error.
	if stored, readErr := read(ctx, s, b.GetId()); readErr == nil {
		stored.Broken, stored.DamagedFile = "", b.GetDamagedFile()
		_ = s.amend(ctx, stored)
	}
	return err
}

// verifyFile reads a file of a backup, and compares it with the manifest.
func verifyFile(ctx context.Context, s location, b *berthv1.Backup, file string, progress Tell) error {
	if t, ok := s.(*targetLocation); ok && fileNamed(b, file).GetLink() != "" {
		progress("reading "+b.GetId()+"/"+file, 0, 0)
		found, err := t.parts.Find(fileNamed(b, file).GetLink())
		if err != nil {
			return err
		}
		return found.Verify(ctx)
	}
	err := checkFile(b, file, func(size uint64) (uint64, string, error) {
		r, err := s.open(ctx, b.GetId(), file)
		if err != nil {
			return 0, "", err
		}
		defer r.Close()
		return checksumReader(ctx, r, size, func(done, total uint64) { progress("reading "+b.GetId()+"/"+file, done, total) })
	})
	return noteCheck(ctx, s, b, file, err)
}

// recheckModified verifies the files that were written after their manifests.
func (d *directory) recheckModified(ctx context.Context, backups []*berthv1.Backup, progress Tell) error {
	for _, b := range backups {
		manifest, err := os.Stat(d.path(b.GetId(), manifestFile))
		if err != nil || b.GetBroken() != "" {
			continue
		}
		for _, f := range b.Files() {
			if info, err := os.Stat(d.path(b.GetId(), f.GetFile())); err == nil && info.ModTime().After(manifest.ModTime()) {
				if err := verifyFile(ctx, d, b, f.GetFile(), progress); err != nil && !errors.Is(err, errMismatch) {
					b.Broken = problem.From(err).Reason
				}
			}
		}
	}
	return ctx.Err()
}

// faultOf explains why a backup cannot be expected to restore, or returns "".
func faultOf(all []*berthv1.Backup, b *berthv1.Backup) string {
	if b.GetBroken() != "" {
		return b.GetBroken()
	}
	chain, err := chainOf(all, b.GetId())
	if err != nil {
		return problem.From(err).Reason
	}
	for _, part := range chain {
		if part.GetDamagedFile() != "" {
			return part.GetId() + "/" + part.GetDamagedFile() + " is damaged"
		}
	}
	return ""
}
