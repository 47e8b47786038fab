package apply

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// stopped is the status of a job that was stopped.
const stopped = berthv1.JobHealthStopped

type jobs struct{ *client.Client }

func (h jobs) get(ctx context.Context, id ID) (*Object, error) {
	s, err := h.Jobs.GetJobStatus(ctx, &berthv1.GetJobStatusRequest{Namespace: id.Namespace, Job: id.Name})
	if err != nil {
		return nil, err
	}
	job, health := s.GetJob(), s.GetHealth()
	o := &Object{
		ID: id, Spec: declared(job), Stored: job, Status: cmp.Or(health.GetState(), job.GetStatus().String()), Reason: health.GetReason(),
		Columns: []string{job.GetType().String(), fmt.Sprintf("%d/%d", health.GetReady(), health.GetDesired())},
	}
	deployment, eval := s.GetDeployment(), s.GetEvaluation()
	current := deployment.GetJobVersion() == job.GetVersion()
	updating := eval != nil && eval.GetStatus() == berthv1.Evaluation_pending || current && deployment.GetStatus() <= berthv1.Deployment_paused
	switch {
	case job.GetStopped():
		o.Status = stopped
	case job.IsParent():
		o.Ready = true
	case current && deployment.GetStatus() == berthv1.Deployment_failed:
		o.Status, o.Reason, o.Failed = berthv1.JobFailed, deployment.GetStatusReason(), true
	case o.Status == berthv1.JobCrashLooping: // a job without an update block is rolled out without a deployment
		o.Failed = !h.outdated(ctx, health.GetAllocId(), job)
	case o.Status == berthv1.JobFailed:
		o.Failed = !updating || !h.outdated(ctx, health.GetAllocId(), job)
	case updating:
		if o.Status == berthv1.JobHealthy { // the health may still describe the previous version
			if o.Status, o.Reason = berthv1.JobStarting, ""; current {
				o.Reason = deployment.GetStatusReason()
			}
		}
	default:
		o.Ready = o.Status == berthv1.JobHealthy || o.Status == berthv1.JobComplete
	}
	return o, nil
}

// outdated reports whether an allocation runs an earlier version of the job. Its crashes are no
// evidence against the update that replaces it.
func (h jobs) outdated(ctx context.Context, allocID string, job *berthv1.Job) bool {
	if allocID == "" {
		return false
	}
	alloc, err := h.Allocs.GetAlloc(ctx, &berthv1.GetAllocRequest{AllocId: allocID})
	return err == nil && (alloc.GetJobVersion() < job.GetVersion() || alloc.Updating())
}

// declared returns a job without the counts that the autoscaler owns and without its turns in time shares, so that
// scaling does not change an export.
func declared(job *berthv1.Job) *berthv1.Job {
	if !slices.ContainsFunc(job.GetGroups(), func(g *berthv1.Group) bool { return g.Autoscaled() || g.GetTimeShare() != nil }) {
		return job
	}
	job = proto.CloneOf(job)
	for _, g := range job.GetGroups() {
		if g.TimeShare = nil; g.Autoscaled() {
			g.Count, g.StandbyCount = nil, nil
		}
	}
	return job
}

// list omits the children of scheduled and parameterized jobs, which no file declares.
func (h jobs) list(ctx context.Context, namespace string) ([]*Object, error) {
	return h.listFor(ctx, namespace, Everything)
}

// listFor reads only the jobs that need more than their summary.
func (h jobs) listFor(ctx context.Context, namespace string, need Need) ([]*Object, error) {
	summaries, err := collect(summaryObject, func(token string) ([]*berthv1.JobSummary, string, error) {
		r, err := h.Jobs.ListJobs(ctx, &berthv1.ListJobsRequest{Namespace: namespace, PageToken: token, Filter: `parent == ""`})
		return r.GetJobs(), r.GetNextPageToken(), err
	})
	if err != nil || need == Names {
		return summaries, err
	}
	return existing(summaries, func(o *Object) (*Object, error) {
		if need == Exported && (o.Status == stopped || o.runsOnce()) {
			return o, nil
		}
		return h.get(ctx, o.ID)
	})
}

// summaryObject returns a job without its spec.
func summaryObject(s *berthv1.JobSummary) *Object {
	o := &Object{ID: ID{"job", s.GetNamespace(), s.GetName()}, Stored: s, Status: s.GetStatus().String()}
	if s.GetStopped() {
		o.Status = stopped
	}
	return o
}

func (h jobs) plan(ctx context.Context, c *Change, p *Plan) error {
	job, live := c.spec.(*berthv1.Job), stored[*berthv1.Job](c.Live)
	var err error
	if c.Unbuilt {
		c.Diff, c.Warnings, err = jobspec.Diff(live.WithoutInjected(), jobspec.Canonicalize(job)), jobspec.Warnings(job), h.validate(ctx, job)
		c.unchecked = true
	} else {
		var r *berthv1.PlanJobResponse
		if r, err = h.Jobs.PlanJob(ctx, &berthv1.PlanJobRequest{Job: job, Diff: true}, p.rehearsal); len(r.GetReplacedDisks()) > 0 && !c.ReplaceDisks {
			return jobspec.ErrReplacesDisks(c.Name, r.GetReplacedDisks())
		}
		c.Diff, c.Warnings = r.GetDiff(), r.GetWarnings()
		c.noteRestarts(live, r.GetGroups())
	}
	if p.awaitsMissing(c, err) {
		c.Diff, c.Warnings = jobspec.Diff(live.WithoutInjected(), jobspec.Canonicalize(job)), jobspec.Warnings(job)
	}
	if live.GetStopped() {
		c.Diff = append(c.Diff, &berthv1.FieldDiff{Kind: berthv1.FieldDiff_edited, Path: "stopped", Old: "true", New: "false"})
	}
	if c.Retry && len(c.Diff) == 0 && c.Live != nil && c.Live.Status == berthv1.JobFailed {
		c.Diff = []*berthv1.FieldDiff{{Kind: berthv1.FieldDiff_edited, Path: "status", Old: berthv1.JobFailed, New: "retried"}}
	}
	if err != nil {
		return err
	}
	return h.checkVolumes(ctx, c, p)
}

// noteRestarts warns about the groups whose VMs a new version of a job, which may be nil, replaces.
func (c *Change) noteRestarts(live *berthv1.Job, outcomes []*berthv1.GroupOutcome) {
	for _, o := range outcomes {
		if len(c.Diff) > 0 && o.GetTotals().GetReplaced() > 0 && slices.ContainsFunc(live.GroupNamed(o.GetGroup()).GetTasks(), (*berthv1.Task).HasVirtualCPUs) {
			c.Restarts, c.Warnings = true, append(c.Warnings, fmt.Sprintf("the VMs of group %q restart", o.GetGroup()))
		}
	}
}

func (h jobs) validate(ctx context.Context, job *berthv1.Job) error {
	r, err := h.Jobs.ValidateJob(ctx, &berthv1.ValidateJobRequest{Job: job})
	var found []*problem.Error
	for _, p := range r.GetProblems() {
		found = append(found, problem.FromProto(p))
	}
	return cmp.Or(err, join(found))
}

// checkVolumes refuses a job whose named volume is neither declared nor in the cluster. The servers
// would accept it, and it would wait forever.
func (h jobs) checkVolumes(ctx context.Context, c *Change, p *Plan) error {
	for _, g := range jobspec.Canonicalize(c.spec.(*berthv1.Job)).GetGroups() {
		for _, v := range g.GetVolumes() {
			id := ID{"volume", c.Namespace, cmp.Or(v.GetSource(), v.GetName())}
			if v.GetType() == berthv1.VolumeHost || v.GetPerInstance() != nil || p.byID[id] != nil {
				continue
			}
			if _, err := (volumes(h)).get(ctx, id); problem.Is(err, problem.NotFound) {
				return problem.New(problem.NotFound, "groups["+g.GetName()+"].volumes["+v.GetName()+"]", "volume %q does not exist", id.Name).
					WithRemedy("add %s", problem.HCL("volume", fmt.Sprintf("the block volume %q {}", id.Name)))
			}
		}
	}
	return nil
}

func (h jobs) write(ctx context.Context, c *Change) error {
	_, err := h.Jobs.RegisterJob(ctx, &berthv1.RegisterJobRequest{
		Job: c.spec.(*berthv1.Job), Check: true, CheckRevision: stored[*berthv1.Job](c.Live).GetSpecRevision(), Retry: c.Retry,
		ReplaceDisks: c.ReplaceDisks,
	})
	return err
}

// delete purges a job. A job with disks is only stopped, because a purge starts their expiry.
func (h jobs) delete(ctx context.Context, o *Object) error {
	_, err := h.Jobs.StopJob(ctx, &berthv1.StopJobRequest{Namespace: o.Namespace, Job: o.Name, Purge: !o.KeepsDisks(), Children: stored[*berthv1.Job](o).IsParent()})
	return err
}

// KeepsDisks reports whether the object is a job that deletion only stops.
func (o *Object) KeepsDisks() bool {
	job, _ := o.Stored.(*berthv1.Job)
	return slices.ContainsFunc(job.GetGroups(), func(g *berthv1.Group) bool { return job.KeepsDisks(g.GetName()) })
}

// purged reports whether the object is a job that awaits deletion.
func (o *Object) purged() bool {
	job, _ := o.Stored.(*berthv1.Job)
	return job.GetPurge()
}
