package telemetry

import (
	"time"

	"go.etcd.io/bbolt"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// tierFor returns the finest tier that covers a window.
func tierFor(window time.Duration) int {
	for t, tier := range tiers {
		if window <= tier.window {
			return t
		}
	}
	return len(tiers) - 1
}

// each visits the steps of a series that have data and overlap the window before now, oldest first. seconds is the
// part of the step that has measurements. find runs under s.mu, and returns the series' history or nil.
func (s *Store) each(series string, find func() *history, now time.Time, window time.Duration, visit func(start time.Time, seconds float64, b bucket)) error {
	s.archiveMu.RLock()
	defer s.archiveMu.RUnlock()
	t := tierFor(window)
	step, first := tiers[t].step, startOf(stepKey(t, now.Add(-window), ""))
	steps := make([]bucket, now.Sub(first)/step+1)
	err := s.archive.view(func(tx *bbolt.Tx) {
		for i := range steps {
			steps[i] = getStep(tx, stepKey(t, first.Add(time.Duration(i)*step), series))
		}
	})
	s.mu.RLock()
	if h := find(); h != nil {
		for start, b := range h.unsaved.all() {
			if i := start.Sub(first) / step; !start.Before(first) && int(i) < len(steps) {
				steps[i] = steps[i].plus(b)
			}
		}
	}
	s.mu.RUnlock()
	for i, b := range steps {
		if b.sums[sumReporters] > 0 && b.seconds > 0 {
			visit(first.Add(time.Duration(i)*step), min(float64(b.seconds), step.Seconds()), b)
		}
	}
	return err
}

func (s *Store) eachOfGroup(job *berthv1.Job, group string, now time.Time, window time.Duration, visit func(time.Time, float64, bucket)) error {
	key := Group{job.GetNamespace(), job.GetName(), group}
	find := func() *history {
		if h := s.groups[key]; h != nil && h.jobCreated == job.GetCreateRevision() {
			return h
		}
		return nil
	}
	return s.each(groupSeries(key, job.GetCreateRevision()), find, now, window, visit)
}

// NodeHistory returns a node's use in the window before now.
func (s *Store) NodeHistory(node *berthv1.Node, now time.Time, window time.Duration) (*berthv1.UsageHistory, error) {
	series := &berthv1.UsageSeries{Name: node.GetName()}
	find := func() *history {
		if n := s.nodes[node.GetId()]; n != nil {
			return &n.history
		}
		return nil
	}
	err := s.each(nodeSeries(node.GetId()), find, now, window, func(start time.Time, _ float64, b bucket) {
		series.Points = append(series.Points, &berthv1.UsagePoint{Time: timestamppb.New(start), CpuMilli: b.mean(sumCPU), MemoryMib: b.mean(sumMemory)})
	})
	return &berthv1.UsageHistory{Step: durationpb.New(tiers[tierFor(window)].step), Usage: []*berthv1.UsageSeries{series}}, err
}

// Use is an amount of CPU and memory.
type Use struct{ CPUMilli, MemoryMiB float64 }

// NodeUse returns a node's mean use in a window of at most an hour before now, and its latest sample.
// The window is extended to whole minutes. known is false unless the samples span the window and are current.
func (s *Store) NodeUse(nodeID string, now time.Time, window time.Duration) (mean, latest Use, known bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	h := s.nodes[nodeID]
	if h == nil || now.After(h.expires) || now.Sub(h.first) < window {
		return Use{}, Use{}, false
	}
	var all bucket
	for start, b := range h.recent.all() {
		if now.Sub(start.Add(time.Minute)) < window {
			all = all.plus(b)
		}
	}
	if all.sums[sumReporters] == 0 { // the window is shorter than the sampling interval
		return h.latest, h.latest, true
	}
	return Use{all.mean(sumCPU), all.mean(sumMemory)}, h.latest, true
}

// JobHistory returns the use of a job's groups and the traffic to its services in the window before now.
func (s *Store) JobHistory(job *berthv1.Job, now time.Time, window time.Duration) (*berthv1.UsageHistory, error) {
	out, listed := &berthv1.UsageHistory{Step: durationpb.New(tiers[tierFor(window)].step)}, map[string]bool{}
	for _, g := range job.GetGroups() {
		series := &berthv1.UsageSeries{Name: g.GetName()}
		err := s.eachOfGroup(job, g.GetName(), now, window, func(start time.Time, seconds float64, b bucket) {
			series.Points = append(series.Points, usagePoint(start, seconds, b))
		})
		if err != nil {
			return nil, err
		}
		out.Usage = append(out.Usage, series)
		for _, declared := range g.GetServices() {
			if listed[declared.GetName()] {
				continue
			}
			listed[declared.GetName()] = true
			traffic, err := s.trafficHistory(Service{job.GetNamespace(), declared.GetName()}, now, window)
			if err != nil {
				return nil, err
			} else if len(traffic.GetPoints()) > 0 {
				out.Traffic = append(out.Traffic, traffic)
			}
		}
	}
	return out, nil
}

func (s *Store) trafficHistory(key Service, now time.Time, window time.Duration) (*berthv1.TrafficSeries, error) {
	traffic := &berthv1.TrafficSeries{Service: key.Name}
	find := func() *history {
		if v := s.services[key]; v != nil {
			return &v.history
		}
		return nil
	}
	err := s.each(serviceSeries(key), find, now, window, func(start time.Time, seconds float64, b bucket) {
		traffic.Points = append(traffic.Points, trafficPoint(start, seconds, b))
	})
	return traffic, err
}

func usagePoint(start time.Time, seconds float64, b bucket) *berthv1.UsagePoint {
	p := &berthv1.UsagePoint{
		Time: timestamppb.New(start), Instances: float64(b.sums[sumReporters]) / seconds,
		CpuMilli: float64(b.sums[sumCPU]) / seconds, MemoryMib: float64(b.sums[sumMemory]) / seconds,
	}
	if n := b.sums[sumGPUReporters]; n > 0 {
		p.GpuPercent = new(float64(b.sums[sumGPU] / n))
	}
	return p
}

func trafficPoint(start time.Time, seconds float64, b bucket) *berthv1.TrafficPoint {
	p := &berthv1.TrafficPoint{
		Time: timestamppb.New(start), RequestsPerSecond: float64(b.sums[sumRequests]) / seconds, ErrorsPerSecond: float64(b.sums[sumErrors]) / seconds,
	}
	if n := b.sums[sumFinished]; n > 0 {
		p.Latency = durationpb.New(time.Duration(float64(b.sums[sumLatency]/n) * float64(time.Second)))
	}
	return p
}

// Peak is the highest use of one instance of a group.
type Peak struct {
	// Period is the time that has measurements.
	Period time.Duration
	// CPUMilli is the mean over the instances in the busiest step.
	CPUMilli float64
	// MemoryMiB is the highest sample.
	MemoryMiB uint32
}

// Peak returns a group's highest use in the last day.
func (s *Store) Peak(job *berthv1.Job, group string, now time.Time) (p Peak) {
	for _, window := range []time.Duration{time.Hour, day} {
		var covered float64
		// Without the archive, the period is too short for a recommendation.
		_ = s.eachOfGroup(job, group, now, window, func(_ time.Time, seconds float64, b bucket) {
			covered += min(seconds, float64(b.sums[sumReporters]))
			p.MemoryMiB = max(p.MemoryMiB, b.peakMemory)
			if b.sums[sumReporters] >= 30 { // a few seconds, as at the start, are not representative
				p.CPUMilli = max(p.CPUMilli, b.mean(sumCPU))
			}
		})
		p.Period = max(p.Period, time.Duration(covered*float64(time.Second)).Round(time.Second))
	}
	return p
}
