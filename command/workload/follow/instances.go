package follow

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// InstanceFlags select instances of a job.
type InstanceFlags struct {
	Group string
	Index *uint32 // nil selects all
}

// Register adds the flags to a command.
func (f *InstanceFlags) Register(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.Group, "group", "", "select only the instances of this `group`")
	cmd.Flags().Func("index", "select only the instance with this `number`, starting at 0", func(text string) error {
		n, err := ParseCount(text)
		if err != nil {
			return errors.New("expected a number")
		}
		f.Index = &n
		return nil
	})
}

// Check returns an error if the job lacks the selected group, or has no task with the given name.
func (f *InstanceFlags) Check(job *berthv1.Job, task string) error {
	if f.Group != "" && job.GroupNamed(f.Group) == nil {
		return problem.New(problem.NotFound, "-group", "job %q has no group %q", job.GetName(), f.Group)
	}
	if task != "" && !slices.ContainsFunc(job.GetGroups(), func(g *berthv1.Group) bool {
		return slices.ContainsFunc(g.GetTasks(), func(t *berthv1.Task) bool { return t.GetName() == task })
	}) {
		return problem.New(problem.NotFound, "", "job %q has no task %q", job.GetName(), task)
	}
	return nil
}

// Filter returns the selected allocations that have the given task, if one is named.
func (f *InstanceFlags) Filter(allocs []*berthv1.Alloc, task string) []*berthv1.Alloc {
	return slices.DeleteFunc(slices.Clone(allocs), func(a *berthv1.Alloc) bool {
		return f.Group != "" && a.GetGroup() != f.Group || f.Index != nil && a.GetIndex() != *f.Index ||
			task != "" && !slices.ContainsFunc(a.GetTasks(), func(t *berthv1.TaskState) bool { return t.GetTask() == task })
	})
}

// Running returns the selected allocations of a job that are running, in instance order.
func (f *InstanceFlags) Running(ctx context.Context, c *client.Client, job *berthv1.Job, task string) ([]*berthv1.Alloc, error) {
	if err := f.Check(job, task); err != nil {
		return nil, err
	}
	allocs, err := JobAllocs(ctx, c, job.GetNamespace(), job.GetName())
	if err != nil {
		return nil, err
	}
	allocs = slices.DeleteFunc(f.Filter(allocs, task), func(a *berthv1.Alloc) bool { return !a.Wanted() || a.GetStatus() != berthv1.Alloc_running })
	if len(allocs) == 0 {
		return nil, problem.New(problem.NotFound, job.GetName(), "no matching instance is running").WithRemedy("for details, run: %s %s", problem.Command("berth job status"), job.GetName())
	}
	slices.SortFunc(allocs, CompareInstances)
	return allocs, nil
}

// CompareInstances orders allocations by instance.
func CompareInstances(a, b *berthv1.Alloc) int {
	return cmp.Or(cmp.Compare(a.GetGroup(), b.GetGroup()), cmp.Compare(a.GetIndex(), b.GetIndex()),
		cmp.Compare(a.GetNodeName(), b.GetNodeName()), cmp.Compare(a.GetCreateRevision(), b.GetCreateRevision()))
}

// onEveryNode reports whether a job has one instance per node, in which case indexes do not
// distinguish its instances.
func onEveryNode(job *berthv1.Job) bool {
	return job.GetType() == berthv1.Job_system || job.GetType() == berthv1.Job_sysbatch
}

// LatestAllocs returns the newest allocation of each instance, in instance order.
func LatestAllocs(job *berthv1.Job, allocs []*berthv1.Alloc) []*berthv1.Alloc {
	type instance struct {
		group, node string
		index       uint32
	}
	latest := map[instance]*berthv1.Alloc{}
	for _, a := range allocs {
		key := instance{group: a.GetGroup(), index: a.GetIndex()}
		if onEveryNode(job) {
			key.node = a.GetNodeId()
		}
		if a.GetCreateRevision() >= latest[key].GetCreateRevision() {
			latest[key] = a
		}
	}
	return slices.SortedFunc(maps.Values(latest), CompareInstances)
}

// CurrentAllocs returns a job's current allocations: all that are not terminal, and the last
// allocation of each instance that has exited. Allocations that were stopped, for example by a
// scale-down, are returned only if the job has no others.
func CurrentAllocs(job *berthv1.Job, allocs []*berthv1.Alloc) []*berthv1.Alloc {
	latest := LatestAllocs(job, allocs)
	current := slices.DeleteFunc(slices.Clone(allocs), func(a *berthv1.Alloc) bool { return a.Terminal() })
	for _, a := range latest {
		if a.Terminal() && (a.Wanted() || a.TimedOut()) {
			current = append(current, a)
		}
	}
	if len(current) == 0 {
		return latest
	}
	slices.SortFunc(current, CompareInstances)
	return current
}

// ParseCount parses a count or an index.
func ParseCount(text string) (uint32, error) {
	var n uint32
	if _, err := fmt.Sscanf(text+"\n", "%d\n", &n); err != nil || strings.TrimLeft(text, "0123456789") != "" {
		return 0, problem.New(problem.Invalid, "COUNT", "invalid instance count %q", text).
			WithRemedy("use an integer from 0 to 1000000")
	}
	return n, nil
}

// JobOrLatestRun returns the named job or, if it is periodic or parameterized, its latest run.
func JobOrLatestRun(ctx context.Context, c *client.Client, name string) (*berthv1.Job, error) {
	s, err := c.Jobs.GetJobStatus(ctx, &berthv1.GetJobStatusRequest{Job: name})
	if problem.Is(err, problem.NotFound) {
		if alloc, _ := c.Allocs.GetAlloc(ctx, &berthv1.GetAllocRequest{AllocId: name}); alloc != nil && len(name) >= 4 {
			return nil, problem.New(problem.NotFound, name, "this is an allocation, not a job").
				WithRemedy("use the job's name, %s, or a `berth alloc` command", alloc.GetJob())
		}
	}
	if err != nil || !s.GetJob().IsParent() {
		return s.GetJob(), err
	}
	if len(s.GetChildren()) == 0 {
		return nil, problem.New(problem.NotFound, name, "the job has no runs yet")
	}
	latest := slices.MaxFunc(s.GetChildren(), func(a, b *berthv1.JobSummary) int {
		return a.GetSubmitTime().AsTime().Compare(b.GetSubmitTime().AsTime())
	})
	return c.Jobs.GetJob(ctx, &berthv1.GetJobRequest{Namespace: s.GetJob().GetNamespace(), Job: latest.GetName()})
}

// JobAllocs returns all allocations of a job.
func JobAllocs(ctx context.Context, c *client.Client, namespace, job string) ([]*berthv1.Alloc, error) {
	return client.All(ctx, c.Allocs.ListAllocs, &berthv1.ListAllocsRequest{Namespace: namespace, Job: job}, (*berthv1.ListAllocsResponse).GetAllocs)
}
