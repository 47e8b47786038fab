package slurm

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (c *invocation) scancel(ctx context.Context, args []string) error {
	var f filter
	var signal string
	var script, all, quiet bool
	rest, err := c.parse(slices.Concat([]option{
		values("u,user=", &f.users), flag("me", &f.me), values("n,name=", &f.names), values("jobname=", &f.names),
		values("p,partition=", &f.partitions), values("A,account=", &f.accounts), {spec: "t,state=", set: f.addStates},
		{spec: "s,signal=", set: func(value string) (err error) { signal, err = signalName(value); return err }},
		flag("b,batch", &script), flag("f,full", &all), flag("Q,quiet", &quiet),
	}, harmless("v,verbose ctld H,hurry"), c.ignored("M,clusters="), refused("i,interactive w,nodelist= q,qos= R,reservation=")), args, true)
	if err != nil {
		return err
	}
	if err := f.addIDs(strings.Join(rest, ",")); err != nil {
		return invalid("invalid job id %.80q: %w", strings.Join(rest, " "), err)
	}
	q := &berthv1.ControlSlurmJobRequest{Action: berthv1.ControlSlurmJobRequest_signal_steps, SignalName: signal}
	switch {
	case cmp.Or(signal, "SIGKILL") == "SIGKILL":
		q.Action = berthv1.ControlSlurmJobRequest_cancel
	case all:
		q.Action = berthv1.ControlSlurmJobRequest_signal_all
	case script:
		q.Action = berthv1.ControlSlurmJobRequest_signal_script
	}
	ids := f.ids
	if f.me || len(f.users)+len(f.names)+len(f.partitions)+len(f.accounts)+len(f.states) > 0 {
		if ids, err = c.selectJobs(ctx, &f); err != nil {
			return err
		}
	} else if len(ids) == 0 {
		return invalid("no job identification provided")
	}
	return c.control(ctx, q, ids, func(_ jobID, _ *berthv1.ControlSlurmJobResponse, err error) error {
		if quiet && problem.Is(err, problem.NotFound) {
			return nil
		}
		return err
	})
}

// selectJobs returns the unfinished jobs that pass a filter: the caller's, unless it names users or IDs.
func (c *invocation) selectJobs(ctx context.Context, f *filter) (ids []jobID, _ error) {
	f.me = f.me || len(f.users)+len(f.ids) == 0
	rows, err := c.rows(ctx, f, &berthv1.ListSlurmJobsRequest{})
	for _, r := range rows {
		if len(ids) == 0 || ids[len(ids)-1].id != r.job.GetId() {
			ids = append(ids, jobID{id: r.job.GetId()})
		}
		if len(f.states)+len(f.ids) > 0 {
			ids[len(ids)-1].tasks = append(ids[len(ids)-1].tasks, r.GetArrayTasks()...)
		}
	}
	return ids, err
}

// control applies an action to each job, and prints the errors that judge returns.
func (c *invocation) control(ctx context.Context, q *berthv1.ControlSlurmJobRequest, ids []jobID, judge func(jobID, *berthv1.ControlSlurmJobResponse, error) error) error {
	api, err := c.api()
	if err != nil {
		return err
	}
	exit := &cli.ExitStatus{}
	for _, id := range ids {
		q.Id, q.ArrayTasks = id.id, id.tasks
		resp, err := api.Slurm.ControlSlurmJob(ctx, q)
		if err = judge(id, resp, err); err != nil {
			c.printError(err)
			exit.Code = cli.ExitError
		}
	}
	return exit
}
