package jobspec

import (
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Bounds of max_run_time.
const (
	minRunTime = time.Second
	maxRunTime = 10 * 365 * 24 * time.Hour
)

// runTime checks a job's max_run_time.
func (c *checker) runTime(job *berthv1.Job) {
	switch limit := job.GetMaxRunTime().AsDuration(); {
	case job.GetMaxRunTime() == nil:
	case job.GetType() != berthv1.Job_batch && job.GetType() != berthv1.Job_sysbatch:
		c.add("max_run_time", `set type = "batch"`, "a %s job runs until it is stopped, so it cannot have max_run_time", job.GetType())
	case limit < minRunTime || limit > maxRunTime:
		c.add("max_run_time", "omit it for no limit", "max_run_time must be between 1s and 10 years, got %s", limit)
	}
}
