package condition

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	probeFile = ".berth-probe"
	// probeRounds is the number of rounds between two probes of a directory.
	probeRounds = 3
	// probeTimeout is how long a probe may take. A busy disk can delay a sync by many seconds.
	probeTimeout = 30 * time.Second
)

// directory is a directory that must be writable.
type directory struct {
	name, path string
	probe      background[error]
	err        error // of the last probe that finished
}

// filesystems probes directories for two conditions.
type filesystems struct {
	dirs   []*directory
	period time.Duration
	write  func(dir string) error
	// fresh is set when a probe has finished since the last checkWritable.
	fresh bool
}

func newFilesystems(cfg Config) *filesystems {
	// Half a round less, so that the ticker's jitter does not postpone a probe by a round.
	f := &filesystems{dirs: []*directory{{name: cfg.DataDir, path: cfg.DataDir}}, period: probeRounds*cfg.Interval - cfg.Interval/2, write: writeProbe}
	for _, path := range cfg.Paths {
		f.dirs = append(f.dirs, &directory{name: path, path: filepath.Join(cfg.Root, path)})
	}
	return f
}

// writeProbe creates, syncs and deletes an empty file.
func writeProbe(dir string) error {
	path := filepath.Join(dir, probeFile)
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|syscall.O_NOFOLLOW, 0o600)
	if err != nil {
		return err
	}
	err = errors.Join(file.Sync(), file.Close())
	if removeErr := os.Remove(path); err == nil && !errors.Is(removeErr, fs.ErrNotExist) { // another host may share the directory
		return removeErr
	}
	return err
}

func (f *filesystems) poll() {
	for _, d := range f.dirs {
		if err, ok := d.probe.poll(f.period, func() error { return f.write(d.path) }); ok {
			d.err, f.fresh = err, true
		}
	}
}

func (f *filesystems) checkWritable(*berthv1.NodeCondition) Result {
	if f.poll(); !f.fresh {
		return Result{status: pending}
	}
	f.fresh = false
	var r Result
	var names, evidence []string
	for _, d := range f.dirs {
		switch {
		case errors.Is(d.err, syscall.EROFS), errors.Is(d.err, syscall.EIO):
			names, evidence = append(names, d.name), append(evidence, d.err.Error())
		case d.err != nil && !errors.Is(d.err, syscall.ENOSPC): // a full disk is disk pressure
			r = cannotCheck(d.err)
		}
	}
	if len(names) > 0 {
		r = Failed("cannot write to %s", strings.Join(names, ", "))
		r.Subjects, r.Evidence = names, evidence
	}
	return r
}

func (f *filesystems) checkResponsive(active *berthv1.NodeCondition) Result {
	f.poll()
	var names, evidence []string
	var r Result
	for _, d := range f.dirs {
		if d.probe.overdue(probeTimeout) {
			names = append(names, d.name)
			evidence = append(evidence, "creating "+filepath.Join(d.path, probeFile)+" started at "+d.probe.started.UTC().Format(time.RFC3339))
		} else if active != nil && d.probe.overdue(f.period) {
			r.status = pending // a slow probe is no sign of recovery
		}
	}
	if len(names) > 0 {
		r = Failed("a write to %s has not finished within %v", strings.Join(names, ", "), probeTimeout)
		r.Subjects, r.Evidence = names, evidence
	}
	return r
}
