package api

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/resourcerules"
	"github.com/berthd/berth/server/internal/core/rpc/fair"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/metal"
	"github.com/berthd/berth/server/internal/security/specsecret"
	"github.com/berthd/berth/server/internal/storage/lineage"
	"github.com/berthd/berth/server/internal/traffic"
	"github.com/berthd/berth/server/internal/workload/specparse"
)

func (s jobService) PlanJob(ctx context.Context, q *berthv1.PlanJobRequest) (*berthv1.PlanJobResponse, error) {
	job, warnings, err := s.a.acceptJob(ctx, q.GetJob())
	if err != nil {
		return nil, err
	}
	view := s.a.store.View()
	sub := &feature.Submission{Op: feature.OpSubmit, DryRun: true, View: view, Job: job, Sent: q.GetJob(), Warnings: warnings}
	if err := s.a.admit(ctx, sub); err != nil {
		return nil, err
	}
	r := registration{job: sub.Job, stored: sub.Stored(), warnings: append(jobspec.Warnings(sub.Job), sub.Warnings...)}
	resp, err := s.plan(ctx, view, r, q.GetDiff())
	if err != nil || s.a.rehearsal == nil || r.job.GetVersion() == r.stored.GetVersion() {
		return resp, err
	}
	if err = s.a.backend.LimitShare(ctx, r.job.GetNamespace()); err == nil {
		_, err = s.proposeJob(ctx, r, false, 0)
	}
	return resp, err
}

// plan returns what a registration would do. It modifies r.job.
func (s jobService) plan(ctx context.Context, view *state.View, r registration, diff bool) (_ *berthv1.PlanJobResponse, err error) {
	job, stored := r.job, r.stored
	if err := s.a.checkProtectedVersion(ctx, job, stored); err != nil {
		return nil, err
	}
	job.Version = stored.GetVersion() + 1
	planned := job
	if stored != nil && !stored.GetStopped() && !stored.Failed() && sameSpec(job, stored) && (r.scaling == nil || job.SameCounts(stored)) {
		job.Version, planned = stored.GetVersion(), stored // with the fields that servers have set
	} else if r.scaling == nil {
		job.InheritCounts(stored)
	}
	resp := &berthv1.PlanJobResponse{
		SpecRevision:  stored.GetSpecRevision(),
		Changes:       job.GetVersion() != stored.GetVersion(),
		Warnings:      r.warnings,
		NextScheduled: nextRuns(job),
	}
	if resp.GetChanges() {
		if resp.ReplacedDisks, err = s.a.replacedDisks(ctx, job, stored); err != nil {
			return nil, err
		}
		resp.Warnings = append(resp.Warnings, lineage.Warnings(view, job)...)
		resp.Warnings = append(resp.Warnings, metal.Warnings(view, job)...)
		resp.Warnings = append(resp.Warnings, traffic.CanaryWarnings(view, job)...)
		resp.Warnings = append(resp.Warnings, traffic.UpstreamWarnings(view, job)...)
		resp.Warnings = append(resp.Warnings, shareWarnings(ctx, view, job.GetNamespace())...)
	}
	if resp.Groups, err = s.a.planner.DryRun(ctx, planned); err != nil {
		return nil, err
	}
	s.a.addStart(ctx, planned, resp)
	if resp.Rollout, err = s.a.planner.Rollout(ctx, planned); err != nil {
		return nil, err
	}
	for _, g := range resp.GetGroups() {
		resp.Changes = resp.GetChanges() || g.GetPlaced() > 0 || g.GetStopped() > 0 || g.GetUpdated() > 0
	}
	if diff {
		resp.Diff = jobspec.Diff(stored, job)
	}
	return resp, nil
}

// dryRun is like register, but returns only the plan.
func (s jobService) dryRun(ctx context.Context, choose func(*state.View) (registration, error)) (*berthv1.RegisterJobResponse, error) {
	return fair.Compute(ctx, func() (*berthv1.RegisterJobResponse, error) {
		view := s.a.store.View()
		r, err := choose(view)
		if err = cmp.Or(err, resourcerules.CheckUnowned(r.stored)); err != nil {
			return nil, err
		}
		r.job = proto.CloneOf(r.job)
		r.job.Stopped, r.job.Purge, r.job.Status = false, false, r.stored.GetStatus() // an earlier version has those of its time
		plan, err := s.plan(ctx, view, r, false)
		return &berthv1.RegisterJobResponse{Plan: plan}, err
	})
}

func (s jobService) ValidateJob(ctx context.Context, q *berthv1.ValidateJobRequest) (*berthv1.ValidateJobResponse, error) {
	job, warnings, err := s.a.acceptJob(ctx, q.GetJob())
	if err != nil {
		p := problem.From(err)
		problems := p.Causes
		if len(problems) == 0 {
			problems = []*problem.Error{p}
		}
		resp := &berthv1.ValidateJobResponse{}
		for _, p := range problems {
			resp.Problems = append(resp.Problems, p.Proto())
		}
		return resp, nil
	}
	return &berthv1.ValidateJobResponse{Warnings: slices.Concat(jobspec.Warnings(job), warnings, missingDrivers(s.a.store.View(), job))}, nil
}

// ParseJob parses a spec without access to files or the environment.
func (s jobService) ParseJob(ctx context.Context, q *berthv1.ParseJobRequest) (*berthv1.Job, error) {
	return specparse.Parse(ctx, q)
}

// canonical returns a validated copy of a client's job with defaults applied, and without injected tasks.
func canonical(sent *berthv1.Job) (*berthv1.Job, error) {
	if sent == nil {
		return nil, problem.New(problem.Invalid, "job", "no job specified")
	}
	job := proto.CloneOf(sent.WithoutInjected())
	clearServerSet(job)
	if err := specsecret.CheckComplete(job); err != nil {
		return nil, err
	}
	if err := invalid(jobspec.Validate(job)); err != nil {
		return nil, err
	}
	job = jobspec.Canonicalize(job)
	job.Source = sent.GetSource()
	return job, nil
}

func invalid(problems []*problem.Error) error {
	return problem.Join(problem.Invalid, "the job has several problems", problems)
}

// sameSpec reports whether two jobs differ only in server-set fields, and run as the same Unix user.
func sameSpec(a, b *berthv1.Job) bool {
	if !proto.Equal(a.GetUnixUser(), b.GetUnixUser()) {
		return false
	}
	a, b = proto.CloneOf(a), proto.CloneOf(b)
	clearServerSet(a)
	clearServerSet(b)
	return proto.Equal(a, b)
}

// clearServerSet clears a job's server-set fields, including its source.
func clearServerSet(job *berthv1.Job) {
	m := job.ProtoReflect()
	for _, field := range serverSet() {
		m.Clear(field)
	}
	for _, g := range job.GetGroups() {
		g.StandbyCount, g.TimeShare = nil, nil
	}
}

// serverSet lists the fields of Job that the schema marks as server-set.
var serverSet = sync.OnceValue(serverSetFields)

func serverSetFields() []protoreflect.FieldDescriptor {
	var set []protoreflect.FieldDescriptor
	fields := (&berthv1.Job{}).ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		options, _ := proto.GetExtension(fields.Get(i).Options(), berthv1.E_Spec).(*berthv1.SpecOptions)
		if options.GetServerSet() {
			set = append(set, fields.Get(i))
		}
	}
	return set
}
