package autoscale

import (
	"math"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// minHistory is the time for which a group must have been measured.
	minHistory = 30 * time.Minute
	headroom   = 1.2
	// Recommendations are multiples of these, in millicores and MiB.
	cpuStep, memoryStep = 10, 16
)

// Recommend returns sizes for the groups of a job that have enough history.
func (a *Autoscaler) Recommend(job *berthv1.Job, now time.Time) (all []*berthv1.SizeRecommendation) {
	for _, g := range job.GetGroups() {
		peak := a.cfg.Telemetry.Peak(job, g.GetName(), now)
		if peak.Period < minHistory {
			continue
		}
		r := &berthv1.SizeRecommendation{
			Group: g.GetName(), Period: durationpb.New(peak.Period.Truncate(time.Minute)),
			UsedCpuMilli: uint32(math.Round(peak.CPUMilli)), UsedMemoryMib: uint64(peak.MemoryMiB),
		}
		r.RequestedCpuMilli, r.RequestedMemoryMib = requestOf(g)
		if g.GetScaling().Target(berthv1.MetricCPU) == nil {
			r.CpuMilli = uint32(withHeadroom(float64(r.GetUsedCpuMilli()), cpuStep))
		}
		if g.GetScaling().Target(berthv1.MetricMemory) == nil {
			r.MemoryMib = uint64(withHeadroom(float64(peak.MemoryMiB), memoryStep))
		}
		// A guest's page cache fills any size, so the host cannot tell whether a VM needs more.
		if r.GetMemoryMib() > r.GetRequestedMemoryMib() && slices.ContainsFunc(g.GetTasks(), func(t *berthv1.Task) bool { return t.GetDriver() == "qemu" }) {
			r.MemoryMib = 0
		}
		all = append(all, r)
	}
	return all
}

func withHeadroom(used, step float64) float64 { return max(1, math.Ceil(used*headroom/step)) * step }
