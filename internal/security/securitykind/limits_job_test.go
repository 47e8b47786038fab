package securitykind

import (
	"slices"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestCountedJobs(t *testing.T) {
	finished := func(parent string, n int) []*berthv1.Job {
		return slices.Repeat([]*berthv1.Job{{Parent: parent, Status: berthv1.Job_dead}}, n)
	}
	jobs := slices.Concat(finished("", 1), finished("a", uncountedRuns), finished("b", uncountedRuns+3), []*berthv1.Job{{Parent: "a", Status: berthv1.Job_running}})
	if got := len(slices.Collect(CountedJobs(slices.Values(jobs)))); got != 5 {
		t.Errorf("counted %d jobs, want the one without a parent, the active run and 3 finished runs", got)
	}
}
