package capacity

import (
	"cmp"
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/security/securitykind"
	"github.com/berthd/berth/internal/workload/simulator"
	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/plan"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
)

// Sampler returns what each additional VM needs. spec may be nil.
type Sampler func(view *state.View, namespace string, spec *berthv1.VM) (*feature.Sample, error)

// GetHeadroom implements CapacityService.
func (s *Service) GetHeadroom(ctx context.Context, q *berthv1.GetHeadroomRequest) (room *berthv1.Headroom, _ error) {
	view := s.h.Store.View()
	sample, err := s.sampleOf(ctx, view, q)
	if err != nil {
		return nil, err
	}
	err = s.ask(ctx, func(ctx context.Context, sim *Simulation) (err error) {
		room, err = sim.headroom(ctx, sample)
		return err
	})
	return room, err
}

// sampleOf returns the work of a request, with a canonical job that the namespace's limits allow.
func (s *Service) sampleOf(ctx context.Context, view *state.View, q *berthv1.GetHeadroomRequest) (sample *feature.Sample, err error) {
	namespace := cmp.Or(q.GetNamespace(), fsm.DefaultNamespace)
	if _, err := rpc.FindNamespace(view, namespace); err != nil {
		return nil, err
	}
	switch job := q.GetJob(); {
	case job == nil:
		sample, err = s.Sample(view, namespace, q.GetVm())
	case q.GetVm() != nil:
		err = problem.New(problem.Invalid, "job", "the request has both a job and a VM")
	case job.GetType() == berthv1.Job_system || job.GetType() == berthv1.Job_sysbatch:
		err = problem.New(problem.Invalid, "job", "job %q runs once on each node, so its copies cannot be counted", job.GetName()).WithRemedy("use berth job plan")
	default:
		job = proto.CloneOf(job)
		job.Namespace = namespace
		sample, err = &feature.Sample{Job: job, Size: "job " + job.GetName()}, problem.Join(problem.Invalid, "the job has several problems", jobspec.Validate(job))
	}
	if err != nil {
		return nil, err
	}
	if pool := sample.Job.GetNodePool(); !poolExists(view, pool) {
		return nil, problem.New(problem.NotFound, "node_pool", "node pool %.80q has no nodes", pool).WithRemedy("check the name")
	}
	if n := Instances(sample.Job); n > simulator.MaxHeadroom {
		return nil, problem.New(problem.Invalid, "job", "job %.80q has %d instances, and the count stops at %d", sample.Job.GetName(), n, simulator.MaxHeadroom).
			WithRemedy("count copies of a smaller job")
	}
	limits, written := rpc.LimitsOf(ctx, view, namespace), sample.Job
	if sample.Job = jobspec.Canonicalize(written); limits == nil {
		return sample, nil
	}
	sample.Job = securitykind.LimitPreemption(limits, securitykind.LimitDefaultPriority(limits, sample.Job, written))
	return sample, securitykind.CheckJob(limits, sample.Job)
}

// poolExists reports whether a job's node pool is a built-in one, or has a node.
func poolExists(view *state.View, pool string) bool {
	for n := range view.Nodes("") {
		if n.GetPool() == pool {
			return true
		}
	}
	return slices.Contains([]string{"", "default", scheduler.AllPools}, pool)
}

// Instances returns the number of instances that a simulation places for a job.
func Instances(job *berthv1.Job) (n int) {
	for _, g := range job.GetGroups() {
		size := scheduler.GroupSize(job, g)
		n += min(size, cmp.Or(int(g.GetMaxParallel()), size))
	}
	return n
}

// headroom counts the copies of a sample, whose job is canonical, that fit. It wakes the sleeping hosts.
func (s *Simulation) headroom(ctx context.Context, sample *feature.Sample) (*berthv1.Headroom, error) {
	asleep := Wakeable(s.view)
	if _, err := s.placement().Apply(ctx, plan.Hypothesis{Wake: asleep}); err != nil {
		return nil, err
	}
	count, err := s.placement().Headroom(ctx, sample.Job)
	if err != nil {
		return nil, err
	}
	room := &berthv1.Headroom{Size: sample.Size, Notes: sample.Notes, FitsMore: count.Capped, FitsMoreWithMargin: count.Capped && count.Surviving == count.Fits}
	if len(asleep) > 0 {
		room.Notes = append(room.Notes, "The count includes the hosts that are asleep.")
	}
	if space := sample.Space; space != nil && space.Copies < count.Fits {
		room.FitsMore, room.FitsMoreWithMargin, room.Limit = false, false, &berthv1.Explanation{Failed: []*berthv1.FailedCheck{{Check: "disk", Detail: space.Limit}}}
		count.Fits, count.Surviving = space.Copies, min(count.Surviving, space.Copies)
	} else if !count.Capped {
		room.Limit = explainLimit(s.view, sample.Job, count.Fits)
	}
	room.Fits, room.FitsWithMargin = uint32(count.Fits), new(uint32(count.Surviving))
	return room, nil
}

// explainLimit returns why one more copy of a job does not fit, or nil.
func explainLimit(view *state.View, job *berthv1.Job, fits int) *berthv1.Explanation {
	job = proto.CloneOf(job)
	job.Name, job.Preempt = job.GetName()+"~copies", new(false) // no stored job has such a name
	for _, g := range job.GetGroups() {
		if len(g.GetVolumes()) > 0 || uint64(g.GetCount())*uint64(fits+1) > simulator.MaxHeadroom { // the count ignores volumes
			return nil
		}
		g.Count = new(g.GetCount() * uint32(fits+1))
	}
	outcomes, _ := plan.DryRun(view, job, time.Now()) // the placement check has compiled the job
	for _, o := range outcomes {
		if o.GetExplanation() != nil {
			return o.GetExplanation()
		}
	}
	return nil
}
