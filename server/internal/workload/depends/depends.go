// Package depends checks a job's depends_on blocks against the other jobs of its namespace. It is
// deterministic. The API calls it to refuse a job early, and the FSM calls it again, so that
// concurrent submissions cannot form a cycle.
package depends

import (
	"slices"
	"strings"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Jobs reads the latest version of stored jobs.
type Jobs interface {
	// Job returns a job, or nil.
	Job(namespace, name string) *berthv1.Job
}

// Check returns an error if a dependency is missing, never finishes or leads back to the job. A
// child job is not checked, because it inherits its parent's dependencies under a new name.
func Check(jobs Jobs, job *berthv1.Job) error {
	if len(job.GetDependsOn()) == 0 || job.GetParent() != "" {
		return nil
	}
	for _, d := range job.GetDependsOn() {
		field := "job.depends_on[" + d.GetJob() + "]"
		switch other := jobs.Job(job.GetNamespace(), d.GetJob()); {
		case other == nil:
			return problem.New(problem.NotFound, field, "job %q not found in namespace %q", d.GetJob(), job.GetNamespace()).
				WithRemedy("submit it first, or remove the depends_on block")
		case other.IsParent():
			return problem.New(problem.Invalid, field, "job %q is periodic or parameterized, so it never finishes", d.GetJob()).
				WithRemedy("depend on one of its runs")
		case other.GetType() != berthv1.Job_batch && other.GetType() != berthv1.Job_sysbatch:
			return problem.New(problem.Invalid, field, "job %q is a %s job, so it never finishes", d.GetJob(), other.GetType()).
				WithRemedy("depend on a batch job")
		}
	}
	if path := cycle(jobs, job); path != nil {
		return problem.New(problem.Invalid, "job.depends_on["+path[1]+"]", "the dependencies form a cycle: %s", strings.Join(path, " -> ")).
			WithRemedy("remove one of these depends_on blocks")
	}
	return nil
}

// cycle returns the shortest path of dependencies from a job back to itself, or nil.
func cycle(jobs Jobs, job *berthv1.Job) []string {
	reachedFrom := map[string]string{}
	for queue := []*berthv1.Job{job}; len(queue) > 0; queue = queue[1:] {
		for _, d := range queue[0].GetDependsOn() {
			if d.GetJob() == job.GetName() {
				path := []string{job.GetName()}
				for name := queue[0].GetName(); name != ""; name = reachedFrom[name] {
					path = append(path, name)
				}
				slices.Reverse(path)
				return path
			}
			if _, seen := reachedFrom[d.GetJob()]; !seen {
				reachedFrom[d.GetJob()] = queue[0].GetName()
				queue = append(queue, jobs.Job(job.GetNamespace(), d.GetJob()))
			}
		}
	}
	return nil
}
