package schedule

import (
	"slices"
	"time"

	"github.com/berthd/berth/jobspec/cron"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// lateTolerance is how late a run can start without counting as missed. It covers a leader election.
	lateTolerance = time.Minute
	// maxCatchUp limits catch_up = "all" to this many of the most recent missed times.
	maxCatchUp = 100
)

// due returns the times to run now, oldest first, and the latest time that has passed, or zero.
// Past times that are not returned are skipped.
func due(times *cron.Schedule, catchUp string, last, now time.Time) (run []time.Time, newest time.Time) {
	first := times.Next(last)
	if first.IsZero() || first.After(now) {
		return nil, time.Time{}
	}
	run = times.Newest(last, now, maxCatchUp)
	newest = run[len(run)-1]
	switch {
	case now.Sub(first) <= lateTolerance, catchUp == "all":
		return run, newest
	case catchUp == "none" && now.Sub(newest) > lateTolerance:
		return nil, newest
	}
	return run[len(run)-1:], newest
}

// lastScheduled returns the time after which a job's schedule continues.
func lastScheduled(job *berthv1.Job) time.Time {
	if job.GetLastScheduled() == nil {
		return job.GetSubmitTime().AsTime()
	}
	return job.GetLastScheduled().AsTime()
}

// Next returns a job's next scheduled time after now. It is zero if there is none, or if the job
// is stopped or paused.
func Next(job *berthv1.Job, now time.Time) time.Time {
	times, err := parseSchedule(job)
	if err != nil || job.GetStopped() || job.GetSchedule().GetPaused() {
		return time.Time{}
	}
	if last := lastScheduled(job); last.After(now) {
		now = last
	}
	return times.Next(now)
}

func parseSchedule(job *berthv1.Job) (*cron.Schedule, error) {
	return cron.Parse(job.GetSchedule().GetCrons(), job.GetSchedule().GetTimeZone())
}

// Begin returns the time after which a new version's schedule continues. stored is the previous
// version, or nil. The position is kept unless the schedule has changed or was inactive.
func Begin(job, stored *berthv1.Job, now time.Time) time.Time {
	if stored.GetSchedule() == nil || stored.GetStopped() || stored.GetSchedule().GetPaused() || !sameTimes(job, stored) {
		return now
	}
	return lastScheduled(stored)
}

// sameTimes reports whether two jobs' schedules fire at the same times.
func sameTimes(a, b *berthv1.Job) bool {
	x, y := a.GetSchedule(), b.GetSchedule()
	return x.GetTimeZone() == y.GetTimeZone() && slices.Equal(x.GetCrons(), y.GetCrons())
}
