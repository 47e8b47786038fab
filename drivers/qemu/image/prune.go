package image

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"
)

// evictable is an eviction candidate.
type evictable struct {
	path     string
	bytes    int64 // on disk
	lastUsed time.Time
	links    uint64
}

// Tidy evicts the least recently used bases until the unused ones fit in Config.MaxBytes. It
// returns the number of bytes freed.
func (s *Store) Tidy(context.Context) (int64, error) { return s.evict(s.cfg.MaxBytes, 0) }

// evict removes unused bases, least recently used first, until they use at most keep bytes or, if
// need is positive, until need bytes have been freed.
func (s *Store) evict(keep, need int64) (freed int64, err error) {
	unused, err := s.listUnused()
	if err != nil {
		return 0, fmt.Errorf("pruning the image store: %w", err)
	}
	total := int64(0)
	for _, b := range unused {
		total += b.bytes
	}
	for _, b := range unused {
		if total-freed <= keep || need > 0 && freed >= need {
			break
		}
		removed, err := s.removeBase(b.path)
		if err != nil {
			return freed, fmt.Errorf("removing an image: %w", err)
		}
		if removed {
			freed += b.bytes
		}
	}
	return freed, nil
}

// listUnused returns the bases that have no other links, least recently used first. It also removes
// orphaned metadata.
func (s *Store) listUnused() ([]evictable, error) {
	entries, err := os.ReadDir(s.path("bases"))
	if err != nil {
		return nil, err
	}
	var list []evictable
	for _, e := range entries {
		name, isMetadata := strings.CutSuffix(e.Name(), ".json")
		if !isMetadata {
			continue
		}
		b, err := statBase(s.path("bases", name))
		switch {
		case errors.Is(err, fs.ErrNotExist):
			if _, err := s.removeBase(s.path("bases", name)); err != nil {
				return nil, err
			}
			continue
		case err != nil:
			return nil, err
		case b.links > 1:
			continue
		}
		if info, err := e.Info(); err == nil {
			b.lastUsed = info.ModTime()
		}
		list = append(list, b)
	}
	slices.SortFunc(list, func(a, b evictable) int { return a.lastUsed.Compare(b.lastUsed) })
	return list, nil
}

func statBase(path string) (evictable, error) {
	var st syscall.Stat_t
	if err := syscall.Lstat(path, &st); err != nil {
		return evictable{}, &fs.PathError{Op: "lstat", Path: path, Err: err}
	}
	return evictable{path: path, bytes: st.Blocks * 512, links: uint64(st.Nlink)}, nil //nolint:unconvert // 32 bits on some architectures
}

// removeBase removes a base unless it has come into use.
func (s *Store) removeBase(path string) (bool, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if b, err := statBase(path); s.pins[path] > 0 || err == nil && b.links > 1 {
		return false, nil
	}
	for _, p := range []string{path, path + ".json"} {
		if err := os.Remove(p); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return false, err
		}
	}
	return true, nil
}
