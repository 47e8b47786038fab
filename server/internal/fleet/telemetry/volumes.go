package telemetry

import (
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// RecordVolume stores the space that a volume has used since the previous call for it. Calls should be a minute apart.
func (s *Store) RecordVolume(v *berthv1.Volume, now time.Time, usedMiB uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	series := volumeSeries(v)
	if h := s.volumes[series]; h != nil {
		h.add(now, min(now.Sub(h.last), maxPeriod), bucket{sums: [sumCount]float32{sumReporters: 1, sumStorage: float32(usedMiB)}})
	} else if len(s.volumes) < maxGroups {
		s.volumes[series] = &history{last: now}
	}
}

// volumeSeries has the layout of a group's series, with another first letter and without the group.
func volumeSeries(v *berthv1.Volume) string {
	return "v" + groupSeries(Group{Namespace: v.GetNamespace(), Job: v.GetName()}, v.GetCreateRevision())[1:]
}
