package replay

import (
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/fleet/usage"
)

// sampleCount is the number of intervals in an outcome.
const sampleCount = 120

// series integrates a quantity over the intervals of a period.
type series struct {
	period
	sums [sampleCount]float64
}

// startOf returns the start of an interval, or the end of the period for sampleCount.
func (p period) startOf(i int) int64 {
	length := p.until - p.since
	return p.since + length/sampleCount*int64(i) + length%sampleCount*int64(i)/sampleCount
}

func (s *series) add(start, end int64, value float64) {
	if value == 0 || s.overlap(start, end) == 0 {
		return
	}
	first := int(float64(max(start, s.since)-s.since) / float64(s.until-s.since) * sampleCount)
	for i := max(0, first-1); i < sampleCount && s.startOf(i) < end; i++ {
		s.sums[i] += value * float64(period{s.startOf(i), s.startOf(i + 1)}.overlap(start, end))
	}
}

// hours returns the integral over the period.
func (s *series) hours() (total float64) {
	for _, sum := range s.sums {
		total += sum / float64(time.Hour)
	}
	return total
}

type amounts struct{ cpu, memory, gpu series }

func (a *amounts) add(start, end int64, size amount) {
	a.cpu.add(start, end, float64(size.cpuMilli))
	a.memory.add(start, end, float64(size.memoryMiB))
	a.gpu.add(start, end, float64(size.gpuMilli))
}

// chart holds the series of an outcome.
type chart struct {
	waiting        series
	used, capacity *amounts
}

// newChart returns a chart with the capacity of the nodes that are up. A disconnected node still runs its work.
func (s *scenario) newChart() *chart {
	empty := series{period: s.period}
	c := &chart{waiting: empty, used: &amounts{empty, empty, empty}, capacity: &amounts{empty, empty, empty}}
	var up []holding
	current := map[string]int{} // indexes in up
	for _, change := range s.changes {
		now := change.Time.UnixNano()
		end := func(n *berthv1.Node) {
			if i, ok := current[n.GetId()]; ok {
				up[i].end = min(up[i].end, now)
			}
		}
		each(change.Deleted.GetNodes(), end)
		for _, n := range change.Put.GetNodes() {
			if end(n); n.GetStatus() == berthv1.Node_ready || n.GetStatus() == berthv1.Node_disconnected {
				t := usage.CapacityOf(n.GetHardware())
				current[n.GetId()], up = len(up), append(up, holding{amount: amount{t.GetCpuMilli(), t.GetMemoryMib(), t.GetGpuMilli()}, start: now, end: never})
			}
		}
	}
	each(up, func(h holding) { c.capacity.add(h.start, h.end, h.amount) })
	return c
}

func (c *chart) samples() (all []*berthv1.ReplayOutcome_Sample) {
	ratio := func(part, whole float64) float64 {
		if whole == 0 {
			return 0
		}
		return part / whole
	}
	for i := range sampleCount {
		start := c.waiting.startOf(i)
		all = append(all, &berthv1.ReplayOutcome_Sample{
			Time:              timestamppb.New(timeOf(start)),
			Waiting:           ratio(c.waiting.sums[i], float64(c.waiting.startOf(i+1)-start)),
			CpuUtilization:    ratio(c.used.cpu.sums[i], c.capacity.cpu.sums[i]),
			MemoryUtilization: ratio(c.used.memory.sums[i], c.capacity.memory.sums[i]),
			GpuUtilization:    ratio(c.used.gpu.sums[i], c.capacity.gpu.sums[i]),
		})
	}
	return all
}
