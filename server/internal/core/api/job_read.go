package api

import (
	"context"
	"iter"
	"time"

	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/workload/jobhealth"
)

// jobService manages jobs. Writes are in job_write.go.
type jobService struct {
	berthv1.UnimplementedJobServiceServer
	a *API
}

// findJob returns the latest version of a job.
func findJob(view *state.View, namespace, name string) (*berthv1.Job, error) {
	if name == "" {
		return nil, problem.New(problem.Invalid, "job", "no job specified")
	}
	job := view.Job(namespace, name)
	if job == nil {
		return nil, problem.New(problem.NotFound, "job", "job %q not found in namespace %q", name, namespace).
			WithRemedy("list the jobs with %s, or the finished ones with %s", problem.Command("berth job status"), problem.Command("berth history jobs"))
	}
	return job, nil
}

func (s jobService) ListJobs(ctx context.Context, q *berthv1.ListJobsRequest) (*berthv1.ListJobsResponse, error) {
	p, err := rpc.NewPager(q, &berthv1.JobSummary{})
	if err != nil {
		return nil, err
	}
	topics := []state.Topic{{Table: state.TableJobs}, {Table: state.TableAllocs}, {Table: state.TableEvaluations}, {Table: state.TableVolumes}}
	return rpc.Read(ctx, s.a.backend, s.a.health.untilExpiry(q, ""), topics, func(view *state.View) (*berthv1.ListJobsResponse, error) {
		listed := rpc.FilterSeq(rpc.JobsFromPageStart(view, rpc.NamespaceOf(q), p), func(job *berthv1.Job) bool { return q.GetOwned() || job.GetOwner() == "" })
		jobs, next, err := p.Page(ctx, s.a.summaries(view, listed), summaryKey)
		return &berthv1.ListJobsResponse{Jobs: jobs, NextPageToken: next}, err
	})
}

func summaryKey(j *berthv1.JobSummary) string { return state.JobKey(j.GetNamespace(), j.GetName()) }

func (a *API) summaries(view *state.View, jobs iter.Seq[*berthv1.Job]) iter.Seq[*berthv1.JobSummary] {
	return func(yield func(*berthv1.JobSummary) bool) {
		for job := range jobs {
			if !yield(a.summaryOf(view, job)) {
				return
			}
		}
	}
}

func (s jobService) GetJob(ctx context.Context, q *berthv1.GetJobRequest) (*berthv1.Job, error) {
	ns := rpc.NamespaceOf(q)
	topics := []state.Topic{{Table: state.TableJobs, Key: state.JobKey(ns, q.GetJob())}}
	return rpc.Read(ctx, s.a.backend, q, topics, func(view *state.View) (*berthv1.Job, error) {
		job, err := findJob(view, ns, q.GetJob())
		if err != nil || q.GetVersion() == 0 {
			return job, err
		}
		if version := view.JobVersion(ns, q.GetJob(), q.GetVersion()); version != nil {
			return version, nil
		}
		return nil, problem.New(problem.NotFound, "version", "job %q has no version %d; its latest is %d",
			q.GetJob(), q.GetVersion(), job.GetVersion()).WithRemedy("run %s %s to list the stored versions", problem.Command("berth job history"), q.GetJob())
	})
}

func (s jobService) GetJobHistory(ctx context.Context, q *berthv1.GetJobHistoryRequest) (*berthv1.GetJobHistoryResponse, error) {
	ns := rpc.NamespaceOf(q)
	topics := []state.Topic{{Table: state.TableJobs, Key: state.JobKey(ns, q.GetJob())}}
	return rpc.Read(ctx, s.a.backend, q, topics, func(view *state.View) (*berthv1.GetJobHistoryResponse, error) {
		if _, err := findJob(view, ns, q.GetJob()); err != nil {
			return nil, err
		}
		versions := view.JobVersions(ns, q.GetJob())
		resp := &berthv1.GetJobHistoryResponse{}
		for i, job := range versions {
			v := &berthv1.JobVersion{Job: job}
			if q.GetDiff() && i+1 < len(versions) {
				v.Diff = jobspec.Diff(redacted(callFrom(ctx), versions[i+1]), redacted(callFrom(ctx), job))
			}
			resp.Versions = append(resp.Versions, v)
		}
		return resp, nil
	})
}

func (s jobService) GetJobStatus(ctx context.Context, q *berthv1.GetJobStatusRequest) (*berthv1.JobStatus, error) {
	ns := rpc.NamespaceOf(q)
	key := state.JobKey(ns, q.GetJob())
	topics := []state.Topic{
		{Table: state.TableJobs, Key: key}, {Table: state.TableAllocs, Key: key}, {Table: state.TableEvaluations, Key: key},
		{Table: state.TableDeployments, Key: key},
	}
	if job := s.a.store.View().Job(ns, q.GetJob()); job.IsParent() {
		topics[0].Key = "" // the status includes its child jobs
	} else if jobhealth.ReadsVolumes(job) {
		topics = append(topics, state.Topic{Table: state.TableVolumes})
	}
	return rpc.Read(ctx, s.a.backend, s.a.health.untilExpiry(q, key), topics, func(view *state.View) (*berthv1.JobStatus, error) {
		job, err := findJob(view, ns, q.GetJob())
		if err != nil {
			return nil, err
		}
		groups, health := s.a.health.of(view, job)
		status := &berthv1.JobStatus{
			Job:        job,
			Failed:     job.Failed(),
			Groups:     groups,
			Health:     health,
			Evaluation: newestEvaluation(view, job),
			Deployment: newestDeployment(view, job),
		}
		status.Scaling, status.Recommendations = s.a.features.Workload.Autoscaler.Decisions(job), s.a.features.Workload.Autoscaler.Recommend(job, time.Now())
		s.a.addChildren(view, status)
		return status, nil
	})
}
