package backup

import (
	"bytes"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/berthd/berth/internal/lib/hostos"
)

// exitIncomplete is restic's exit code for a snapshot that lacks files which it could not read.
const exitIncomplete = 3

// skippedFiles reads the standard error of a backup of a directory in which tasks may delete files meanwhile.
type skippedFiles struct {
	dir   string
	began time.Time

	partial              []byte
	vanished, unreadable bool
}

func (s *skippedFiles) Write(p []byte) (int, error) {
	s.partial = append(s.partial, p...)
	for {
		line, rest, complete := bytes.Cut(s.partial, []byte("\n"))
		if !complete {
			return len(p), nil
		}
		var message struct {
			Type string `json:"message_type"`
			Item string
		}
		if s.partial = rest; json.Unmarshal(line, &message) != nil || message.Type != "error" {
			continue
		}
		if s.wasDeleted(message.Item) {
			s.vanished = true
		} else {
			s.unreadable = true
		}
	}
}

// wasDeleted reports whether the file that had a path when the backup began is gone. Restic omits the cause of most errors.
func (s *skippedFiles) wasDeleted(path string) bool {
	if !filepath.IsAbs(path) {
		path = filepath.Join(s.dir, path)
	}
	_, err := os.Lstat(path)
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) || hostos.BirthTime(path).After(s.began)
}

// onlyVanished reports whether all the files that the backup lacks were deleted while it ran. s may be nil.
func (s *skippedFiles) onlyVanished() bool { return s != nil && s.vanished && !s.unreadable }
