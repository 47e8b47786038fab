package packs

import (
	"cmp"
	"context"

	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// maxLogBytes is how much of each stream of a launched task is shown.
const maxLogBytes = 1 << 20

// launch starts a run of a parameterized or scheduled job, waits for it and reports its logs. The run
// continues if ctx is cancelled.
func (s *session) launch(ctx context.Context, parent *berthv1.Job, a *berthv1.PackAction, parameters map[string]string) error {
	namespace := cmp.Or(parent.GetNamespace(), s.namespace)
	var started interface{ GetJob() string }
	var err error
	if parent.GetParameters() != nil {
		started, err = s.api.Jobs.DispatchJob(ctx, &berthv1.DispatchJobRequest{Namespace: namespace, Job: parent.GetName(), Meta: parameters})
	} else {
		started, err = s.api.Jobs.ForceSchedule(ctx, &berthv1.ForceScheduleRequest{Namespace: namespace, Job: parent.GetName()})
	}
	if err != nil {
		return err
	}
	name, shown := started.GetJob(), ""
	s.report("run", "job/"+name, "running "+a.GetName())
	var status *berthv1.JobStatus
	err = delay.Until(ctx, pollInterval, func() (_ bool, err error) {
		status, err = s.api.Jobs.GetJobStatus(ctx, &berthv1.GetJobStatusRequest{Namespace: namespace, Job: name})
		if h := status.GetHealth(); h.GetState() == berthv1.JobWaiting && h.GetReason() != shown {
			shown = h.GetReason()
			s.report("run", "job/"+name, "waiting: "+shown)
		}
		return status.GetJob().GetStatus() == berthv1.Job_dead, err
	})
	if err != nil {
		return err
	}
	if err := s.showLogs(ctx, namespace, name); err != nil {
		s.report("warning", "job/"+name, "cannot show the logs: "+problem.From(err).Reason)
	}
	if job := status.GetJob(); job.Failed() || job.GetStopped() {
		return problem.New(problem.Conflict, "", "the action %s failed: %s", a.GetName(), cmp.Or(status.GetHealth().GetReason(), job.GetStatusReason(), "the job was stopped")).
			WithRemedy("see %s %s", problem.Command("berth job status"), name)
	}
	return nil
}

func (s *session) showLogs(ctx context.Context, namespace, job string) error {
	allocs, err := s.allocs(ctx, namespace, job)
	for _, a := range allocs {
		for _, t := range a.GetTasks() {
			if a.GetNextAlloc() != "" || t.GetStartTime() == nil { // only the last attempt
				continue
			}
			for _, stream := range []string{"stdout", "stderr"} {
				q := &berthv1.LogsRequest{AllocId: a.GetId(), Task: t.GetTask(), Stream: stream, TailBytes: maxLogBytes}
				logErr := s.api.FollowLogs(ctx, q, func(f *berthv1.LogFrame) error {
					s.output(memberName(a), stream)(f.GetData())
					return nil
				})
				err = cmp.Or(err, logErr)
			}
		}
	}
	return err
}
