package slurm

import (
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/internal/workload/slurm"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/fleet/telemetry"
)

// addUsage adds the measured CPU time and memory to a job's runs. Usage is measured for each group, so it is unknown for
// the elements of an array that share a job.
func (s *Service) addUsage(status *berthv1.SlurmJobStatus, now time.Time) {
	groups := []string{slurm.ScriptGroup}
	if status.GetOptions().GetNodes() > 1 {
		groups = append(groups, slurm.NodeGroup)
	} else if status.GetIds() > 1 {
		return
	}
	for _, r := range status.GetRecords() {
		runs := slices.DeleteFunc(append(slices.Clone(r.GetEarlierRuns()), r), func(run *berthv1.SlurmRecord) bool { return run.GetStartTime() == nil })
		if len(runs) == 0 || s.Telemetry == nil {
			continue
		}
		for _, name := range groups {
			group := telemetry.Group{Namespace: status.GetNamespace(), Job: slurm.JobName(r.GetId()), Name: name}
			if steps, err := s.Telemetry.Steps(group, runs[0].GetStartTime().AsTime(), endOf(runs[len(runs)-1], now), now); err == nil {
				attribute(steps, runs, now)
			}
		}
	}
}

func endOf(run *berthv1.SlurmRecord, now time.Time) time.Time {
	if run.GetEndTime() == nil {
		return now
	}
	return run.GetEndTime().AsTime()
}

// attribute adds each step to the runs that overlap it. They share its CPU time in proportion to their overlaps.
func attribute(steps []telemetry.Step, runs []*berthv1.SlurmRecord, now time.Time) {
	for _, step := range steps {
		overlap := func(run *berthv1.SlurmRecord) float64 {
			from, to := run.GetStartTime().AsTime().Sub(step.Start), endOf(run, now).Sub(step.Start)
			return max(min(to, step.End.Sub(step.Start))-max(from, 0), 0).Seconds()
		}
		var total float64
		for _, run := range runs {
			total += overlap(run)
		}
		for _, run := range runs {
			if part := overlap(run); part > 0 {
				run.CpuTime = durationpb.New(run.GetCpuTime().AsDuration() + time.Duration(float64(step.CPU)*part/total))
				run.MaxMemoryMib = new(max(run.GetMaxMemoryMib(), uint64(step.PeakMiB)))
			}
		}
	}
}
