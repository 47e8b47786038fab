package disks

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/agent/internal/storage/disk"
	"github.com/berthd/berth/internal/lib/bytesize"
	"github.com/berthd/berth/problem"
)

// progressPeriod is how often a copy reports its progress.
const progressPeriod = 10 * time.Second

// source is the transferable disk data of a terminated allocation or a recycle bin entry.
type source struct {
	*record
	// data is the directory that holds the data, and recordDir is the directory that holds the
	// record.
	data, recordDir string
}

// isCurrent reports whether no allocation outside lineage has a newer copy.
func (s *source) isCurrent(lineage []string) bool {
	return s.CopiedTo == "" || slices.Contains(lineage, s.CopiedTo)
}

func errStillRunning(id string) error {
	return problem.New(problem.Conflict, "", "allocation %s has not stopped yet", id)
}

// source finds data by ID. The caller holds m.mu. If no data is available, source returns Conflict
// if the allocation is still running, Denied if it ran before but its data is gone, and otherwise
// NotFound.
func (m *Manager) source(id string) (*source, error) {
	o := m.cfg.Owner(id)
	var r *record
	if o != nil {
		r = m.load(o)
	}
	if r != nil && m.hasData(r) && !r.Discard {
		if !o.ended() {
			return nil, errStillRunning(id)
		}
		return &source{r, m.dataDir(id), m.privateDir(id)}, m.seal(r, o.ran() && !r.RanBefore || o.Started)
	}
	switch src := m.binSource(id); {
	case src != nil:
		return src, nil
	case o != nil && !o.ended():
		return nil, errStillRunning(id)
	case r != nil && r.RanBefore:
		return nil, problem.New(problem.Denied, "", "the disks of allocation %s are no longer on this node", id)
	}
	return nil, problem.New(problem.NotFound, "", "the node has no disks of %s", id)
}

// Send writes the data with the given ID to w as a tar archive. lineage lists the receiving
// allocation, followed by its predecessors. Send returns Denied if any other allocation has a
// newer copy.
func (m *Manager) Send(ctx context.Context, id string, lineage []string, w io.Writer) error {
	m.mu.Lock()
	src, err := m.source(id)
	m.mu.Unlock()
	if err != nil {
		return err
	}
	if len(lineage) > 0 && !src.isCurrent(lineage) {
		return problem.New(problem.Denied, "", "the disks of allocation %s are outdated: allocation %s has a newer copy", id, src.CopiedTo)
	}
	before, err := os.Lstat(src.data)
	if err != nil || !before.IsDir() {
		return problem.New(problem.Unavailable, "", "%s is not a directory", src.data)
	}
	if err := disk.Pack(ctx, w, src.data); err != nil {
		return problem.New(problem.Unavailable, "", "%w", err)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if after, err := os.Lstat(src.data); err != nil || !os.SameFile(before, after) {
		return problem.New(problem.Unavailable, "", "the disks of %s were moved or deleted during the copy", id)
	}
	if src, err = m.source(id); err != nil || len(lineage) == 0 {
		return err
	}
	m.scheduleScan()
	src.CopiedTo = lineage[0]
	return src.write(src.recordDir)
}

// receive unpacks a tar archive into the scratch directory part and syncs it. On failure it
// removes the directory.
func receive(ctx context.Context, stream io.Reader, part string, limit int64, progress func(string)) error {
	if err := errors.Join(os.RemoveAll(part), os.MkdirAll(part, 0o700)); err != nil {
		return err
	}
	progress("copying from another node")
	start := time.Now()
	reported := start
	count, err := disk.Unpack(ctx, stream, part, limit, func(c disk.Count) {
		if time.Since(reported) >= progressPeriod {
			reported = time.Now()
			progress("copying from another node: " + formatCount(c))
		}
	})
	if err == nil {
		err = syncFilesystem(part)
	}
	if err != nil {
		_ = os.RemoveAll(part) // if this fails, the next attempt removes the directory
		return err
	}
	progress(fmt.Sprintf("copied from another node: %s, in %s", formatCount(count), time.Since(start).Round(10*time.Millisecond)))
	return nil
}

func syncFilesystem(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(unix.Syncfs(int(d.Fd())), d.Close())
}

func formatCount(c disk.Count) string {
	return fmt.Sprintf("%s, %d files", bytesize.Format(c.Bytes), c.Files)
}
