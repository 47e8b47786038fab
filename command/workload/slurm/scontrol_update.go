package slurm

import (
	"context"
	"slices"
	"strings"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// updateKey is a setting of scontrol update, with its option of sbatch and the field of SlurmOptions.
type updateKey struct{ name, option, field string }

var updateKeys = []updateKey{
	{"timelimit", "time", "time_limit"}, {"jobname", "job-name", "name"}, {"name", "job-name", "name"}, {"comment", "comment", "comment"}, {"nice", "nice", "nice"},
	{"starttime", "begin", "begin"}, {"eligibletime", "begin", "begin"}, {"dependency", "dependency", "dependencies"}, {"partition", "partition", "partitions"},
}

// parseUpdate returns the job IDs and the request for the arguments of scontrol update.
func (c *invocation) parseUpdate(args []string) (list string, _ *berthv1.ControlSlurmJobRequest, _ error) {
	r := newRequest()
	q := &berthv1.ControlSlurmJobRequest{Action: berthv1.ControlSlurmJobRequest_update, Options: r.SlurmOptions}
	if len(args) > 1 && abbreviates(args[0], "jobid", 3) { // scontrol update job 7
		args = append([]string{"jobid=" + args[1]}, args[2:]...)
	}
	for _, arg := range args {
		name, value, assigned := strings.Cut(arg, "=")
		i := slices.IndexFunc(updateKeys, func(k updateKey) bool { return abbreviates(name, k.name, 4) })
		switch {
		case assigned && abbreviates(name, "jobid", 3):
			list = value
			continue
		case !assigned || i < 0:
			return "", nil, invalid("cannot update %.40q: use TimeLimit, JobName, Comment, Nice, StartTime, Dependency or Partition, each with =VALUE", name)
		case updateKeys[i].option == "dependency" && value == "0":
			value = ""
		}
		if _, err := getopt(r.options(c), []string{"--" + updateKeys[i].option + "=" + value}, false); err != nil {
			return "", nil, invalid("%s: %w", name, err)
		}
		q.Fields = append(q.Fields, updateKeys[i].field)
	}
	if list == "" || len(q.GetFields()) == 0 {
		return "", nil, invalid("usage: scontrol update JobId=ID KEY=VALUE...")
	}
	return list, q, nil
}

func (c *invocation) update(ctx context.Context, args []string) error {
	list, q, err := c.parseUpdate(args)
	if err != nil {
		return err
	}
	return c.change(ctx, list, q)
}

// change holds, releases or updates jobs that have not finished.
func (c *invocation) change(ctx context.Context, list string, q *berthv1.ControlSlurmJobRequest) error {
	ids, err := parseJobIDs(strings.TrimPrefix(strings.TrimPrefix(strings.ToLower(list), "jobid="), "job="))
	if err != nil {
		return invalid("invalid job id %.80q: %w", list, err)
	}
	return c.control(ctx, q, ids, func(id jobID, resp *berthv1.ControlSlurmJobResponse, err error) error {
		if resp.GetFinished() {
			return invalid("job %d has already finished", id.id)
		}
		return err
	})
}
