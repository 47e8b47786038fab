package imagestore

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"os"
	"time"

	"github.com/berthd/berth/problem"
)

// settleTime is the age from which a file is verified. A newer file was verified when it was
// committed, or is part of a backup that an operator is still copying into the store.
const settleTime = time.Minute

// verified returns a reader that checks a file against its digest, unless the file is new or has
// passed the check since the last call of Keep. The file must be at offset 0.
func (s *Store) verified(f *os.File, digest string) io.ReadCloser {
	info, err := f.Stat()
	if _, intact := s.intact.Load(digest); intact || err != nil || time.Since(info.ModTime()).Abs() < settleTime {
		return f
	}
	return &verifier{store: s, file: f, info: info, digest: digest, hash: sha256.New()}
}

// verifier withholds the last read of a corrupt file, and moves the file aside. The Keeper then
// copies it from another server, or a push sends it again.
type verifier struct {
	store  *Store
	file   *os.File
	info   fs.FileInfo
	digest string
	hash   hash.Hash
	offset int64
	result error // io.EOF if the file is intact; nil before its end
}

func (v *verifier) Read(p []byte) (int, error) {
	if v.result != nil {
		return 0, v.result
	}
	n, err := v.file.Read(p)
	_, _ = v.hash.Write(p[:n]) // hashes never fail
	if v.offset += int64(n); v.offset < v.info.Size() && !errors.Is(err, io.EOF) {
		return n, err
	}
	if fmt.Sprintf("sha256:%x", v.hash.Sum(nil)) != v.digest {
		v.result = v.moveAside()
		return 0, v.result
	}
	v.store.intact.Store(v.digest, true)
	v.result = io.EOF
	return n, err
}

// moveAside renames the file, unless an intact copy has already replaced it. Keep removes it later.
func (v *verifier) moveAside() error {
	path := v.store.path(v.digest)
	if current, err := os.Stat(path); err == nil && os.SameFile(current, v.info) {
		if err := os.Rename(path, path+".corrupt"); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("the server's copy of %s is corrupt, and cannot be discarded: %w", v.digest, err)
		}
		select {
		case v.store.corrupt <- v.digest:
		default: // the Keeper is already due to look for missing files
		}
	}
	return problem.New(problem.Unavailable, "", "the server's copy of %s was corrupt and has been discarded", v.digest).
		WithRemedy("retry; if no other server has a copy, import or push the image again")
}

func (v *verifier) Close() error { return v.file.Close() }
