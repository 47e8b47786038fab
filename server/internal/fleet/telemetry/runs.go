package telemetry

import (
	"bytes"
	"strings"
	"time"

	"go.etcd.io/bbolt"
)

// Step is the measured use of a group's instances between two times.
type Step struct {
	Start, End time.Time
	CPU        time.Duration
	// PeakMiB is the highest memory use of one instance.
	PeakMiB uint32
}

// Steps returns the steps of a group that overlap a period, from the finest tier that reaches back far enough. They
// remain after the job is deleted, and include those of other jobs that had its name. Steps may overlap.
func (s *Store) Steps(group Group, from, to, now time.Time) (steps []Step, err error) {
	s.archiveMu.RLock()
	defer s.archiveMu.RUnlock()
	add := func(start time.Time, length time.Duration, b bucket) {
		if end := start.Add(length); b.sums[sumReporters] > 0 && end.After(from) && start.Before(to) {
			steps = append(steps, Step{start, end, time.Duration(float64(b.sums[sumCPU]) * float64(time.Millisecond)), b.peakMemory})
		}
	}
	series := strings.TrimSuffix(groupSeries(group, 0), "0")
	err = s.archive.view(func(tx *bbolt.Tx) {
		t := s.archive.tierSince(tx, from, now)
		for at := startOf(stepKey(t, from, "")); at.Before(to); at = at.Add(tiers[t].step) {
			prefix := stepKey(t, at, series)
			scan(tx, prefix, func(key, value []byte) bool {
				if !bytes.HasPrefix(key, prefix) {
					return false
				}
				add(at, tiers[t].step, decodeStep(value))
				return true
			})
		}
	})
	s.mu.RLock()
	defer s.mu.RUnlock()
	if h := s.groups[group]; h != nil {
		for start, b := range h.unsaved.all() {
			add(start, time.Minute, b)
		}
	}
	return steps, err
}
