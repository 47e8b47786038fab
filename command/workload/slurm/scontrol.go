package slurm

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/berthd/berth/internal/workload/slurm"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (c *invocation) scontrol(ctx context.Context, args []string) error {
	c.usage = "scontrol show job|node|partition [NAME] | show hostnames|hostlist [LIST] | show config | hold|release|requeue ID... | update JobId=ID KEY=VALUE..."
	var oneLine bool
	args, err := c.parse(append(harmless("d,details a,all Q,quiet"), flag("o,oneliner", &oneLine)), args, true)
	if err != nil {
		return err
	}
	if len(args) < 2 {
		return invalid("usage: %s", c.usage)
	}
	switch list := strings.Join(args[1:], ","); strings.ToLower(args[0]) {
	case "show":
		return c.show(ctx, args, oneLine)
	case "requeue":
		return c.requeue(ctx, list)
	case "hold":
		return c.change(ctx, list, &berthv1.ControlSlurmJobRequest{Action: berthv1.ControlSlurmJobRequest_hold})
	case "uhold":
		return c.change(ctx, list, &berthv1.ControlSlurmJobRequest{Action: berthv1.ControlSlurmJobRequest_hold, Options: &berthv1.SlurmOptions{Hold: true}})
	case "release":
		return c.change(ctx, list, &berthv1.ControlSlurmJobRequest{Action: berthv1.ControlSlurmJobRequest_release})
	case "update":
		return c.update(ctx, args[1:])
	}
	return invalid("usage: %s", c.usage)
}

func (c *invocation) show(ctx context.Context, args []string, oneLine bool) error {
	entity, attached, _ := strings.Cut(args[1], "=")
	list := strings.Trim(attached+","+strings.Join(args[2:], ","), ",")
	switch entity = strings.ToLower(entity); entity {
	case "job", "jobs", "jobid":
		return c.showJobs(ctx, list, oneLine)
	case "node", "nodes":
		return c.showNodes(ctx, list, oneLine)
	case "partition", "partitions", "part":
		return c.showPartitions(ctx, list, oneLine)
	case "config":
		fmt.Fprintf(c.Out, "%-23s = %s\n%-23s = %d\n%-23s = %.0f sec\n%-23s = %s\n",
			"ClusterName", slurm.ClusterName, "MaxArraySize", slurm.MaxArray, "MinJobAge", recentlyFinished.Seconds(), "SLURM_VERSION", version)
		return nil
	case "hostname", "hostnames", "hostlist":
		names, err := slurm.ExpandHosts(cmp.Or(list, c.Getenv("SLURM_JOB_NODELIST"), c.Getenv("SLURM_NODELIST")))
		switch {
		case err != nil:
			return invalid("invalid host list %.80q: %w", list, err)
		case len(names) == 0:
			return invalid("the host list is empty")
		case entity == "hostlist":
			names = []string{slurm.CompressHosts(names)}
		}
		fmt.Fprintln(c.Out, strings.Join(names, "\n"))
		return nil
	}
	return invalid("usage: %s", c.usage)
}

func (c *invocation) requeue(ctx context.Context, list string) error {
	ids, err := parseJobIDs(list)
	if err != nil {
		return invalid("invalid job id %.80q: %w", list, err)
	}
	// The ID of an array is also that of its first element, which must not requeue the others.
	if task := c.Getenv("SLURM_ARRAY_TASK_ID"); task != "" && list == c.Getenv("SLURM_JOB_ID") {
		if ids, err = parseJobIDs(c.Getenv("SLURM_ARRAY_JOB_ID") + "_" + task); err != nil {
			return invalid("SLURM_ARRAY_TASK_ID: %w", err)
		}
	}
	q := &berthv1.ControlSlurmJobRequest{Action: berthv1.ControlSlurmJobRequest_requeue}
	return c.control(ctx, q, ids, func(id jobID, resp *berthv1.ControlSlurmJobResponse, err error) error {
		if resp.GetFinished() {
			return invalid("job %d has finished; run it again with berth job restart %s", id.id, slurm.JobName(id.id))
		}
		return err
	})
}

func (c *invocation) showJobs(ctx context.Context, list string, oneLine bool) error {
	var f filter
	if err := f.addIDs(list); err != nil {
		return invalid("invalid job id %.80q: %w", list, err)
	}
	rows, err := c.rows(ctx, &f, &berthv1.ListSlurmJobsRequest{IncludeFinished: list != ""})
	if err == nil && len(rows) == 0 && list != "" {
		return invalid("invalid job id specified: %s", list)
	}
	for _, r := range rows {
		c.printRecord(describe(r), oneLine)
	}
	return err
}

func (c *invocation) printRecord(lines []string, oneLine bool) {
	if oneLine {
		fmt.Fprintln(c.Out, strings.Join(lines, " "))
	} else {
		fmt.Fprintf(c.Out, "%s\n\n", strings.Join(lines, "\n   "))
	}
}

// describe returns the lines of scontrol show job.
func describe(r row) []string {
	job, o := r.job, r.job.GetOptions()
	files := slurm.FileFields{JobID: r.GetId(), ArrayID: job.GetId(), ArrayTask: slurm.NoArrayTask, Name: o.GetName(), User: job.GetUser()}
	array, requeue := "", 1
	if len(r.GetArrayTasks()) > 0 {
		array, files.ArrayTask = fmt.Sprintf(" ArrayJobId=%d ArrayTaskId=%s", job.GetId(), r.tasks()), r.GetArrayTasks()[0]
	}
	if o.GetNoRequeue() {
		requeue = 0
	}
	if len(r.GetNodes()) > 0 {
		files.Node = r.GetNodes()[0]
	}
	return []string{
		fmt.Sprintf("JobId=%d%s JobName=%s", r.GetId(), array, o.GetName()),
		fmt.Sprintf("UserId=%s(%d) GroupId=%d(%[3]d)", job.GetUser(), job.GetUid(), job.GetGid()),
		fmt.Sprintf("Priority=%d Nice=%d Account=%s", job.GetPriority(), o.GetNice(), job.GetNamespace()),
		fmt.Sprintf("JobState=%s Reason=%s", r.state(), cmp.Or(r.GetReason(), "None")),
		fmt.Sprintf("Requeue=%d Restarts=%d ExitCode=%s", requeue, r.GetRestarts(), r.exitCode()),
		fmt.Sprintf("RunTime=%s TimeLimit=%s", slurm.FormatTime(r.elapsed(), true), r.limit(0, true)),
		fmt.Sprintf("SubmitTime=%s EligibleTime=%s", formatTime(job.GetSubmitTime(), "Unknown"), formatTime(cmp.Or(o.GetBegin(), job.GetSubmitTime()), "Unknown")),
		fmt.Sprintf("StartTime=%s EndTime=%s", formatTime(r.start(), "Unknown"), formatTime(r.endOrDeadline(), "Unknown")),
		"Partition=" + job.GetPartition(),
		"NodeList=" + cmp.Or(slurm.CompressHosts(r.GetNodes()), "(null)"),
		"BatchHost=" + cmp.Or(files.Node, "(null)"),
		fmt.Sprintf("NumNodes=%d NumCPUs=%d NumTasks=%d CPUs/Task=%d", o.GetNodes(), r.cpus(), slurm.Tasks(o), max(o.GetCpusPerTask(), 1)),
		"TRES=" + tres(o, job.GetCpusPerNode()),
		"WorkDir=" + o.GetWorkDir(),
		"Comment=" + o.GetComment(),
		"StdErr=" + files.Path(o.GetWorkDir(), cmp.Or(o.GetError(), o.GetOutput())),
		"StdOut=" + files.Path(o.GetWorkDir(), o.GetOutput()),
		"BerthJob=" + job.GetJob(),
	}
}
