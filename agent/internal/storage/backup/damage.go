package backup

import (
	"context"
	"errors"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// errMismatch means that a file differs from its manifest.
var errMismatch = errors.New("checksum mismatch")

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
	return checkFile(b, file, func(size uint64) (uint64, string, error) {
		r, err := s.open(ctx, b.GetId(), file)
		if err != nil {
			return 0, "", err
		}
		defer r.Close()
		return checksumReader(ctx, r, size, func(done, total uint64) { progress("reading "+b.GetId()+"/"+file, done, total) })
	})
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
		if part.GetDamagedFile() != "" { // an earlier release has recorded that
			return part.GetId() + "/" + part.GetDamagedFile() + " is damaged"
		}
	}
	return ""
}
