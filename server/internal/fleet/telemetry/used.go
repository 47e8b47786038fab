package telemetry

import (
	"bytes"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.etcd.io/bbolt"
)

// Used is the measured use of a group's instances, without those on standby, or of a volume, integrated over a period.
type Used struct {
	// Group has the name of a volume as its Job.
	Group
	Volume bool
	// JobCreated is the create_revision of the job or the volume.
	JobCreated                                         uint64
	InstanceSeconds, CPUMilliSeconds, MemoryMiBSeconds float64
	// GPUSeconds is the part of InstanceSeconds in which the utilisation of GPUs was known.
	GPUPercentSeconds, GPUSeconds float64
	StorageMiBSeconds             float64
}

// UsedBetween returns the use of every group and volume in a period, from the finest tier that reaches back far enough.
// A step at either end of the period is prorated.
func (s *Store) UsedBetween(from, to time.Time) (all []Used, err error) {
	s.archiveMu.RLock()
	defer s.archiveMu.RUnlock()
	now, totals := time.Now(), map[string]*Used{}
	add := func(series []byte, start time.Time, step time.Duration, b bucket) {
		length := min(step, max(now.Sub(start), time.Second)) // the current step is not over
		share := float64(min(to.Sub(start), length)-max(from.Sub(start), 0)) / float64(length)
		if !to.After(start) || share <= 0 {
			return
		}
		u := totals[string(series)]
		if u == nil {
			u = &Used{}
			totals[string(series)] = u
		}
		if u.Volume = series[0] == 'v'; u.Volume {
			u.StorageMiBSeconds += share * float64(b.sums[sumStorage])
			return
		}
		for i, total := range [sumCount]*float64{&u.InstanceSeconds, &u.CPUMilliSeconds, &u.MemoryMiBSeconds, &u.GPUPercentSeconds, &u.GPUSeconds} {
			*total += share * float64(b.sums[i])
		}
	}
	err = s.archive.view(func(tx *bbolt.Tx) {
		t := s.archive.tierSince(tx, from, now)
		scan(tx, stepKey(t, from, ""), func(key, value []byte) bool {
			if key[keyPrefix] == 'g' || key[keyPrefix] == 'v' {
				add(key[keyPrefix:], startOf(key), tiers[t].step, decodeStep(value))
			}
			return startOf(key).Before(to)
		})
	})
	s.mu.RLock()
	for key, h := range s.groups {
		for start, b := range h.unsaved.all() {
			add([]byte(groupSeries(key, h.jobCreated)), start, time.Minute, b)
		}
	}
	for series, h := range s.volumes {
		for start, b := range h.unsaved.all() {
			add([]byte(series), start, time.Minute, b)
		}
	}
	s.mu.RUnlock()
	for _, series := range slices.Sorted(maps.Keys(totals)) {
		if u, parts := totals[series], strings.Split(series[1:], "\x00"); len(parts) == 4 {
			u.Group = Group{parts[0], parts[1], parts[2]}
			u.JobCreated, _ = strconv.ParseUint(parts[3], 10, 64)
			all = append(all, *u)
		}
	}
	return all, err
}

// tierSince returns the finest tier from which neither the retention nor the size limit has deleted steps since a time.
func (a *archive) tierSince(tx *bbolt.Tx, since, now time.Time) int {
	for t, tier := range tiers {
		table := tx.Bucket([]byte{byte(t)})
		if table == nil || now.Sub(since) > tier.keep {
			continue
		}
		if first, _ := table.Cursor().First(); table.Sequence() < a.tierBytes/10*9 || bytes.Compare(first, stepKey(t, since, "")) < 0 {
			return t
		}
	}
	return len(tiers) - 1
}
