package api

import (
	"context"
	"fmt"
	"iter"
	"slices"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/resourcerules"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
)

// deploymentService manages rollouts.
type deploymentService struct {
	berthv1.UnimplementedDeploymentServiceServer
	a *API
}

var deployments = rpc.Resolver[*berthv1.Deployment]{
	Noun: "deployment", Field: "deployment_id", List: "berth deployment list", Namespaced: []string{"berth deployment list"},
	Get:      func(v *state.View, id string) (*berthv1.Deployment, bool) { d := v.Deployment(id); return d, d != nil },
	From:     func(v *state.View, id string) iter.Seq[*berthv1.Deployment] { return v.Deployments(id) },
	ID:       (*berthv1.Deployment).GetId,
	Describe: func(d *berthv1.Deployment) string { return fmt.Sprintf("%s v%d", d.GetJob(), d.GetJobVersion()) },
}

func (s deploymentService) ListDeployments(ctx context.Context, q *berthv1.ListDeploymentsRequest) (*berthv1.ListDeploymentsResponse, error) {
	p, err := rpc.NewPager(q, &berthv1.Deployment{})
	if err != nil {
		return nil, err
	}
	ns := rpc.NamespaceOf(q)
	topic, key := state.Topic{Table: state.TableDeployments}, (*berthv1.Deployment).GetId
	ofJob := q.GetJob() != "" && ns != rpc.AnyNamespace
	if ofJob {
		topic.Key, key = state.JobKey(ns, q.GetJob()), versionKey
	}
	return rpc.Read(ctx, s.a.backend, q, []state.Topic{topic}, func(view *state.View) (*berthv1.ListDeploymentsResponse, error) {
		var items iter.Seq[*berthv1.Deployment]
		if ofJob {
			all := slices.Collect(view.DeploymentsByJob(ns, q.GetJob()))
			slices.Reverse(all)
			items = rpc.FilterSeq(slices.Values(all), func(d *berthv1.Deployment) bool { return p.From == "" || versionKey(d) <= p.From })
		} else {
			items = rpc.FilterSeq(view.Deployments(p.Start()), func(d *berthv1.Deployment) bool {
				return (ns == rpc.AnyNamespace || d.GetNamespace() == ns) && (q.GetJob() == "" || d.GetJob() == q.GetJob())
			})
		}
		items = rpc.WithPrefix(items, p.Prefix, (*berthv1.Deployment).GetId, !ofJob)
		page, next, err := p.Page(ctx, items, key)
		return &berthv1.ListDeploymentsResponse{Deployments: page, NextPageToken: next}, err
	})
}

// versionKey orders a job's deployments by version.
func versionKey(d *berthv1.Deployment) string { return fmt.Sprintf("%020d", d.GetJobVersion()) }

func (s deploymentService) GetDeployment(ctx context.Context, q *berthv1.GetDeploymentRequest) (*berthv1.Deployment, error) {
	d, err := deployments.Find(s.a.store.View(), q.GetDeploymentId())
	if err != nil {
		return nil, err
	}
	topics := []state.Topic{{Table: state.TableDeployments, Key: d.GetId()}}
	return rpc.Read(ctx, s.a.backend, q, topics, func(view *state.View) (*berthv1.Deployment, error) {
		return deployments.Find(view, d.GetId())
	})
}

func (s deploymentService) ChangeDeployment(ctx context.Context, q *berthv1.ChangeDeploymentRequest) (*berthv1.ChangeDeploymentResponse, error) {
	d, err := deployments.Find(s.a.store.View(), q.GetDeploymentId())
	if err != nil {
		return nil, err
	}
	if err := resourcerules.CheckUnowned(s.a.store.View().Job(d.GetNamespace(), d.GetJob())); err != nil {
		return nil, err
	}
	if len(q.GetGroups()) > 0 && q.GetAction() != berthv1.DeploymentAction_DEPLOYMENT_ACTION_PROMOTE {
		return nil, problem.New(problem.Invalid, "groups", "only a promotion can select groups").WithRemedy("omit the groups")
	}
	_, err = s.a.backend.Propose(ctx, func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_DeploymentChanged{DeploymentChanged: &berthv1.DeploymentChanged{
			DeploymentId: d.GetId(), Action: q.GetAction(), Groups: q.GetGroups(),
		}}
	})
	if err != nil {
		return nil, err
	}
	return &berthv1.ChangeDeploymentResponse{Deployment: s.a.store.View().Deployment(d.GetId())}, nil
}

// newestDeployment returns a job's latest deployment, or nil.
func newestDeployment(view *state.View, job *berthv1.Job) (newest *berthv1.Deployment) {
	for d := range view.DeploymentsByJob(job.GetNamespace(), job.GetName()) {
		newest = d
	}
	return newest
}

func (s jobService) RevertJob(ctx context.Context, q *berthv1.RevertJobRequest) (*berthv1.RegisterJobResponse, error) {
	ns := rpc.NamespaceOf(q)
	choose := func(view *state.View) (registration, error) {
		stored, err := findJob(view, ns, q.GetJob())
		if err != nil {
			return registration{}, err
		}
		if err := resourcerules.CheckUnowned(stored); err != nil {
			return registration{}, err
		}
		to, err := revertTarget(view, stored, q.GetVersion())
		if err != nil {
			return registration{}, err
		}
		r, err := s.admitted(ctx, &feature.Submission{Op: feature.OpRevert, DryRun: q.GetDryRun(), View: view, Job: withAutoscaledCounts(to, stored)})
		if err != nil {
			return registration{}, err
		}
		r.revertedTo, r.replaceDisks = to.GetVersion(), q.GetReplaceDisks()
		return r, s.a.checkProtectedRevert(ctx, r.job, stored)
	}
	if q.GetDryRun() {
		return s.dryRun(ctx, choose)
	}
	return s.register(ctx, q.GetCheck(), q.GetCheckRevision(), choose)
}

// revertTarget returns the version to revert to. Version 0 selects the latest stable one.
func revertTarget(view *state.View, stored *berthv1.Job, version uint64) (*berthv1.Job, error) {
	name := stored.GetName()
	if version == 0 {
		if to := view.StableBelow(stored.GetNamespace(), name, stored.GetVersion()); to != nil {
			return to, nil
		}
		return nil, problem.New(problem.NotFound, "version", "job %q has no earlier stable version", name).
			WithRemedy("specify a version; run %s %s to list them", problem.Command("berth job history"), name)
	}
	if to := view.JobVersion(stored.GetNamespace(), name, version); to != nil {
		return to, nil
	}
	return nil, problem.New(problem.NotFound, "version", "job %q has no version %d; its latest is %d", name, version, stored.GetVersion()).
		WithRemedy("run %s %s to list the stored versions", problem.Command("berth job history"), name)
}

func (s allocService) SetAllocHealth(ctx context.Context, q *berthv1.SetAllocHealthRequest) (*berthv1.Alloc, error) {
	alloc, err := rpc.Allocs.Find(s.a.store.View(), q.GetAllocId())
	if err != nil {
		return nil, err
	}
	health := berthv1.Alloc_unhealthy
	if q.GetHealthy() {
		health = berthv1.Alloc_healthy
	}
	_, err = s.a.backend.Propose(ctx, func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_AllocHealthSet{AllocHealthSet: &berthv1.AllocHealthSet{AllocIds: []string{alloc.GetId()}, Health: health}}
	})
	if err != nil {
		return nil, err
	}
	return s.a.store.View().Alloc(alloc.GetId()), nil
}
