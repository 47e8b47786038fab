package slurm

import (
	"context"
	"slices"

	"github.com/berthd/berth/internal/workload/slurm"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

const maxDependencies = 256

// correspondingLevel is the feature level whose servers all know slurm.Corresponding.
const correspondingLevel = 5

// dependencies resolves the IDs that a job waits for. In o, it turns an aftercorr that has no elements to match into afterok.
func (s *Service) dependencies(ctx context.Context, view *state.View, namespace string, o *berthv1.SlurmOptions, user *berthv1.UnixUser) (list []*berthv1.Dependency, _ error) {
	if len(o.GetDependencies()) > maxDependencies {
		return nil, problem.New(problem.Invalid, "--dependency", "a job can wait for at most %d others", maxDependencies)
	}
	for _, d := range o.GetDependencies() {
		others := find(ctx, view, d.GetId())
		condition, err := conditionOf(d, o, others, view.FeatureLevel())
		if err != nil {
			return nil, err
		}
		for _, other := range others {
			if err := checkDependency(d, other, namespace); err != nil {
				return nil, err
			}
			list = addDependency(list, other.GetName(), condition)
		}
		if len(others) == 0 || isSplit(others[0].GetSlurm().GetOptions()) && others[0].GetSlurm().GetId() == d.GetId() {
			if err := s.checkCollected(ctx, d); err != nil {
				return nil, err
			}
		}
	}
	if o.GetSingleton() {
		for other := range jobs(ctx, view) {
			if other.GetNamespace() == namespace && other.GetStatus() != berthv1.Job_dead && other.GetUnixUser().GetUid() == user.GetUid() && other.GetSlurm().GetOptions().GetName() == o.GetName() {
				list = addDependency(list, other.GetName(), "completion")
			}
		}
	}
	return list, nil
}

func addDependency(list []*berthv1.Dependency, job, condition string) []*berthv1.Dependency {
	if slices.ContainsFunc(list, func(d *berthv1.Dependency) bool {
		return d.GetJob() == job && (d.GetCondition() == condition || condition == "completion")
	}) {
		return list
	}
	return append(list, &berthv1.Dependency{Job: job, Condition: condition})
}

// conditionOf returns the Dependency.condition for one of a job's dependencies, which refers to others.
func conditionOf(d *berthv1.SlurmDependency, o *berthv1.SlurmOptions, others []*berthv1.Job, level uint32) (string, error) {
	if d.GetCondition() != slurm.Corresponding {
		return d.GetCondition(), nil
	}
	sameJob := func(e *berthv1.SlurmDependency) bool { return e != d && e.GetId() == d.GetId() }
	switch {
	case len(o.GetArray()) == 0 || len(others) == 0 || len(others[0].GetSlurm().GetOptions().GetArray()) == 0:
		d.Condition = "success"
		return d.GetCondition(), nil
	case isSplit(o) || isSplit(others[0].GetSlurm().GetOptions()):
		return "", problem.New(problem.Unsupported, "--dependency", "aftercorr needs arrays whose elements have one node").WithRemedy("use afterok")
	case slices.ContainsFunc(o.GetDependencies(), sameJob):
		return "", problem.New(problem.Unsupported, "--dependency", "aftercorr cannot be combined with another dependency on job %d", d.GetId())
	case level < correspondingLevel:
		return "", problem.New(problem.Unsupported, "--dependency", "aftercorr needs feature level %d", correspondingLevel).WithRemedy("upgrade all servers")
	}
	return "completion", nil
}

func checkDependency(d *berthv1.SlurmDependency, other *berthv1.Job, namespace string) error {
	switch array := other.GetSlurm(); {
	case other.GetNamespace() != namespace || array.GetId() != d.GetId() && array.Element == nil:
		return problem.New(problem.Unsupported, "--dependency", "job %d is an element of an array, or belongs to another account", d.GetId()).
			WithRemedy("depend on a whole job of the same account")
	case d.GetCondition() == "failure" && array.Element != nil && array.GetId() == d.GetId():
		return problem.New(problem.Unsupported, "--dependency", "afternotok cannot wait for array %d, whose elements have several nodes", d.GetId()).WithRemedy("use afterany")
	}
	return nil
}

// checkCollected returns an error unless the finished parts of a job, which only the history may have, meet a dependency.
func (s *Service) checkCollected(ctx context.Context, d *berthv1.SlurmDependency) error {
	found, err := s.collect(ctx, &berthv1.ListSlurmJobsRequest{Ids: []uint64{d.GetId()}, IncludeFinished: true})
	if err != nil || found[d.GetId()] == nil {
		return problem.New(problem.NotFound, "--dependency", "job dependency problem: job %d not found", d.GetId())
	}
	failed := slices.ContainsFunc(found[d.GetId()].GetRecords(), func(r *berthv1.SlurmRecord) bool {
		return r.GetState() > berthv1.SlurmRecord_completed
	})
	if d.GetCondition() != "completion" && failed != (d.GetCondition() == "failure") {
		return problem.New(problem.Conflict, "--dependency", "job dependency problem: job %d has finished with the other result", d.GetId())
	}
	return nil
}
