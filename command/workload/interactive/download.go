package interactive

import (
	"context"
	"errors"
	"os"
	"path"
	"path/filepath"

	"github.com/berthd/berth/internal/lib/filecopy"
	"github.com/berthd/berth/internal/workload/tasktool"
	"github.com/berthd/berth/internal/workload/unixuser"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// downloadAttempts is how often a download starts again after a lost connection.
const downloadAttempts = 3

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
		probe, err := os.MkdirTemp(dir, ".berth-")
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

// planDownloads returns the paths that need a copy.
func (s *session) planDownloads(ctx context.Context, sources []string) (*downloads, error) {
	d := &downloads{}
	if len(sources) == 0 {
		return d, nil
	}
	job, err := s.client.Jobs.GetJob(ctx, &berthv1.GetJobRequest{Job: s.job.GetName()}) // the servers add the shared directories
	if err != nil {
		return nil, err
	}
	start := s.job.GetGroups()[0].TaskNamed(taskName).GetEnv()[tasktool.StartDirVariable]
	for _, source := range sources {
		if source = path.Clean(source); !isInPlace(source, start, job.GetUnixUser().GetSharedDirectories()) {
			d.pending = append(d.pending, source)
		}
	}
	return d, nil
}

// isInPlace reports whether the command sees a path's destination itself, in a shared directory. A copy would replace
// files that other jobs may have open.
func isInPlace(source, start string, shared []string) bool {
	destination, err := filepath.Abs(filepath.Join(downloadDir(source), filecopy.BaseName(source)))
	if !path.IsAbs(source) {
		source = path.Join(start, source)
	}
	return err == nil && source == destination && unixuser.Within(shared, source)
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
		source := d.pending[0]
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
