package telemetry

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"go.etcd.io/bbolt"

	"github.com/berthd/berth/internal/lib/wake"
	"github.com/berthd/berth/server/internal/core/boltfile"
)

// saveInterval is how often the leader saves its measurements.
const saveInterval = time.Minute

// catchUpTime is how long a new leader leaves for copying the followers' steps before it adds to them. The pull from
// the dead leader may come first.
const catchUpTime = pageTimeout + 10*time.Second

// Config is what a server needs to keep the archive.
type Config struct {
	// DataDir may be empty. The archive then lasts only until Run returns.
	DataDir string
	// ClusterID returns the ID in this server's state, which is empty until the server has joined a cluster.
	ClusterID func() string
	Log       *slog.Logger
}

// Run keeps this server's archive until ctx is cancelled. Package history fills it from the other servers, with Pull.
func (s *Store) Run(ctx context.Context, c Config) {
	var path string
	if c.DataDir != "" {
		path = filepath.Join(c.DataDir, "usage.db")
	}
	tick := time.NewTicker(saveInterval)
	defer tick.Stop()
	for ctx.Err() == nil {
		s.maintain(path, c)
		select {
		case <-ctx.Done():
		case <-tick.C:
		}
	}
	s.writer <- struct{}{}
	defer func() { <-s.writer }()
	s.setArchive(nil)
}

// maintain opens the archive if necessary, and saves to it. It moves a damaged file aside.
func (s *Store) maintain(path string, c Config) {
	s.writer <- struct{}{}
	defer func() { <-s.writer }()
	err := s.ensureArchive(path, c)
	if err == nil {
		if now := time.Now(); now.UnixNano() >= s.saveFrom.Load() {
			err = s.save(now)
		}
		if damage := s.archive.db.Damage(); damage != nil { // a reader or a pull may have found it
			err = damage
		}
	}
	if err != nil && s.ArchiveError() == nil {
		c.Log.Error("cannot save the usage history", "file", path, "error", err)
	}
	s.archiveErr.Store(&err)
	if errors.Is(err, boltfile.ErrDamaged) {
		s.setArchive(nil)
		_ = os.Rename(path, path+".damaged") // otherwise the next call finds the damage again
	}
}

// ArchiveError returns why this server cannot save the history, or nil.
func (s *Store) ArchiveError() error {
	if err := s.archiveErr.Load(); err != nil {
		return *err
	}
	return nil
}

// ensureArchive opens the archive, and replaces one of another cluster.
func (s *Store) ensureArchive(path string, c Config) error {
	if s.archive == nil { // only Run changes it
		a, err := openArchive(path, c.ClusterID)
		if err != nil {
			return err
		}
		s.setArchive(a)
		wake.Signal(s.behind)
	}
	if !s.archive.foreign() {
		return s.archive.claim()
	}
	c.Log.Warn("the usage history belongs to another cluster; starting a new one", "moved_to", path+".previous")
	s.setArchive(nil)
	s.takeUnsaved()
	if path != "" {
		if err := os.Rename(path, path+".previous"); err != nil {
			return err
		}
	}
	return s.ensureArchive(path, c)
}

func (s *Store) setArchive(a *archive) {
	s.archiveMu.Lock()
	defer s.archiveMu.Unlock()
	if s.archive != nil {
		s.archive.db.Close()
	}
	s.archive = a
}

// save adds the unsaved measurements to every tier. If that fails, they become a gap.
func (s *Store) save(now time.Time) error {
	s.archiveMu.Lock()
	defer s.archiveMu.Unlock()
	if s.archive == nil || s.archive.foreign() {
		return nil
	}
	steps := map[string]bucket{}
	for series, unsaved := range s.takeUnsaved() {
		for start, b := range unsaved.all() {
			for t := range tiers {
				key := string(stepKey(t, start, series))
				steps[key] = steps[key].plus(b)
			}
		}
	}
	if len(steps) == 0 {
		return nil
	}
	return s.archive.update(now, func(tx *bbolt.Tx) error {
		for _, key := range slices.Sorted(maps.Keys(steps)) { // bbolt inserts sorted keys much faster
			if err := putStep(tx, []byte(key), getStep(tx, []byte(key)).plus(steps[key])); err != nil {
				return err
			}
		}
		return nil
	})
}

// takeUnsaved removes and returns the unsaved measurements, by series.
func (s *Store) takeUnsaved() map[string]ring {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := map[string]ring{}
	take := func(series string, h *history) { all[series], h.unsaved = h.unsaved, ring{} }
	for id, n := range s.nodes {
		take(nodeSeries(id), &n.history)
	}
	for key, h := range s.groups {
		take(groupSeries(key, h.jobCreated), h)
	}
	for key, v := range s.services {
		take(serviceSeries(key), &v.history)
	}
	for series, h := range s.volumes {
		take(series, h)
	}
	return all
}

func nodeSeries(id string) string { return "n" + id }

func serviceSeries(key Service) string { return "s" + key.Namespace + "\x00" + key.Name }

func groupSeries(key Group, jobCreated uint64) string {
	return fmt.Sprintf("g%s\x00%s\x00%s\x00%d", key.Namespace, key.Job, key.Name, jobCreated)
}
