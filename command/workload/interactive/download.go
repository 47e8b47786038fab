package interactive

import (
	"context"
	"errors"
	"io"
	"os"
	"path"
	"path/filepath"

	"github.com/berthd/berth/internal/lib/filecopy"
	"github.com/berthd/berth/problem"
)

const (
	// downloadAttempts is how often a download starts again after a lost connection.
	downloadAttempts = 3
	// probePrefix starts the names of the temporary directories that test a destination.
	probePrefix = ".berth-"
)

// downloadDir returns the local directory that receives a path of the task. A path below the working directory keeps
// its parents.
func downloadDir(source string) string {
	if local := filepath.FromSlash(source); filepath.IsLocal(local) {
		return filepath.Dir(filepath.Clean(local))
	}
	return "."
}

// checkDownloads returns an error for the paths that could not be stored, before any work is done.
func checkDownloads(sources []string) error {
	for _, source := range sources {
		if filecopy.BaseName(path.Clean(source)) == "." { // it would undo the edits made while the command runs
			return problem.New(problem.Invalid, "-download", "%q would overwrite the working directory", source).WithRemedy("name the file or directory with the results")
		}
		dir := downloadDir(source)
		if err := os.MkdirAll(dir, 0o777); err != nil {
			return problem.New(problem.Invalid, "-download", "%w", err)
		}
		probe, err := os.MkdirTemp(dir, probePrefix)
		if err != nil {
			return problem.New(problem.Invalid, "-download", "cannot write to the directory %q: %w", dir, errors.Unwrap(err))
		}
		_ = os.Remove(probe)
	}
	return nil
}

// downloads are the results that a command has yet to bring back.
type downloads struct {
	pending  []string
	attempts int
	failed   []*problem.Error
}

// isInPlace reports whether the task sees the destination of a path itself, in a shared directory. A copy would replace
// files that other jobs may have open. Equal paths prove nothing, so the task must find a new local directory.
func (t Task) isInPlace(ctx context.Context, source string) bool {
	dir := downloadDir(source)
	if _, err := os.Lstat(filepath.Join(dir, filecopy.BaseName(source))); err != nil {
		return false
	}
	probe, err := os.MkdirTemp(dir, probePrefix)
	if err != nil {
		return false
	}
	defer os.Remove(probe)
	return os.Chmod(probe, 0o755) == nil && t.tool(ctx, nil, io.Discard, func(string) {}, "pack", path.Join(path.Dir(source), filepath.Base(probe))) == nil
}

// err returns the failures, and names the paths that are still pending.
func (d *downloads) err() error {
	if len(d.pending) > 0 {
		return problem.New(problem.Conflict, "-download", "the session ended before %q could be copied", d.pending)
	}
	return problem.Join(problem.Conflict, "some results were not downloaded", d.failed)
}

// download copies the pending paths from the task. It returns errLost if another connection can continue.
func (s *session) download(ctx context.Context, d *downloads) error {
	for d.attempts++; len(d.pending) > 0; d.pending = d.pending[1:] {
		source := path.Clean(d.pending[0])
		if s.task().isInPlace(ctx, source) {
			continue
		}
		s.Note("Downloading %s.", source)
		err := s.task().CopyFrom(ctx, source, downloadDir(source), func(warning string) { s.Warn([]string{warning}) })
		if problem.Is(err, problem.Unavailable) && d.attempts < downloadAttempts {
			return errLost
		} else if err != nil {
			d.failed = append(d.failed, problem.New(problem.KindOf(err), "-download", "cannot copy %q: %s", source, problem.From(err).Reason))
		}
	}
	return nil
}
