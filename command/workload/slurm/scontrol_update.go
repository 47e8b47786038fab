package slurm

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/internal/workload/slurm"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// updateKey is a setting of scontrol update, with its option of sbatch and the field of SlurmOptions.
type updateKey struct{ name, option, field string }

var updateKeys = []updateKey{
	{"TimeLimit", "time", "time_limit"}, {"JobName", "job-name", "name"}, {"Name", "job-name", "name"}, {"Comment", "comment", "comment"}, {"Nice", "nice", "nice"},
	{"StartTime", "begin", "begin"}, {"EligibleTime", "begin", "begin"}, {"Dependency", "dependency", "dependencies"}, {"Partition", "partition", "partitions"},
}

// jobUpdate is a request of scontrol update.
type jobUpdate struct {
	*berthv1.ControlSlurmJobRequest
	// shift, if not nil, is added to each job's own time limit.
	shift *time.Duration
}

// parseUpdate returns the job IDs and the request for the arguments of scontrol update.
func (c *invocation) parseUpdate(args []string) (list string, _ jobUpdate, _ error) {
	r := newRequest()
	q := jobUpdate{ControlSlurmJobRequest: &berthv1.ControlSlurmJobRequest{Action: berthv1.ControlSlurmJobRequest_update, Options: r.SlurmOptions}}
	if len(args) > 1 && abbreviates(args[0], "jobid", 3) { // scontrol update job 7
		args = append([]string{"jobid=" + args[1]}, args[2:]...)
	}
	for _, arg := range args {
		name, value, assigned := strings.Cut(arg, "=")
		if key := strings.TrimRight(name, "+-"); abbreviates(key, "timelimit", 4) { // TimeLimit+=5 is TimeLimit=+5
			name, value = key, name[len(key):]+value
		}
		i := slices.IndexFunc(updateKeys, func(k updateKey) bool { return abbreviates(name, strings.ToLower(k.name), 4) })
		switch {
		case assigned && abbreviates(name, "jobid", 3):
			list = value
			continue
		case !assigned || i < 0:
			return "", q, invalid("cannot update %.40q: use TimeLimit, JobName, Comment, Nice, StartTime, Dependency or Partition, each with =VALUE", name)
		case updateKeys[i].option == "dependency" && value == "0":
			value = ""
		}
		var err error
		if updateKeys[i].option == "time" {
			q.shift, err = r.setTimeOrShift(value)
		} else {
			_, err = getopt(r.options(c), []string{"--" + updateKeys[i].option + "=" + value}, false)
		}
		if err != nil {
			return "", q, invalid("%s: %w", updateKeys[i].name, err)
		}
		q.Fields = append(q.Fields, updateKeys[i].field)
	}
	if list == "" || len(q.GetFields()) == 0 {
		return "", q, invalid("usage: scontrol update JobId=ID KEY=VALUE...")
	}
	return list, q, nil
}

// setTimeOrShift sets the time limit, or returns the change that a value with a sign stands for.
func (r *request) setTimeOrShift(value string) (*time.Duration, error) {
	if !strings.HasPrefix(value, "+") && !strings.HasPrefix(value, "-") {
		return nil, r.setTime(value)
	}
	shift, err := slurm.ParseTime(value[1:])
	if err == nil && shift == 0 && value[1] != '0' {
		err = errors.New("use a finite time after + or -")
	}
	if value[0] == '-' {
		shift = -shift
	}
	return &shift, err
}

func (c *invocation) update(ctx context.Context, args []string) error {
	list, q, err := c.parseUpdate(args)
	if err != nil {
		return err
	}
	if q.shift == nil {
		return c.change(ctx, list, q.ControlSlurmJobRequest)
	}
	ids, err := parseJobList(list)
	if err != nil {
		return err
	}
	exit := &cli.ExitStatus{}
	for _, id := range ids {
		err := c.shiftLimit(ctx, id, q)
		if status, printed := errors.AsType[*cli.ExitStatus](err); printed {
			exit.Code = max(exit.Code, status.Code)
		} else {
			c.printError(err)
			exit.Code = cli.ExitError
		}
	}
	return exit
}

// shiftLimit updates one job with a time limit that is relative to its current one. Success is an ExitStatus of 0.
func (c *invocation) shiftLimit(ctx context.Context, id jobID, q jobUpdate) error {
	jobs, _, err := c.list(ctx, &berthv1.ListSlurmJobsRequest{Ids: []uint64{id.id}})
	switch {
	case err != nil:
		return err
	case len(jobs) == 0:
		return invalid("job %d does not exist or has already finished", id.id)
	case jobs[0].GetOptions().GetTimeLimit() == nil:
		return invalid("TimeLimit: job %d has no time limit to change; set one without + or -", id.id)
	case jobs[0].GetOptions().GetNodes() > 1 && len(jobs[0].GetRecords()) > 1:
		return invalid("TimeLimit: the elements of array %d have their own time limits; set one without + or -", id.id)
	}
	q.Options.TimeLimit = durationpb.New(jobs[0].GetOptions().GetTimeLimit().AsDuration() + *q.shift)
	return c.control(ctx, q.ControlSlurmJobRequest, []jobID{id}, changeError)
}

// change holds, releases or updates jobs that have not finished.
func (c *invocation) change(ctx context.Context, list string, q *berthv1.ControlSlurmJobRequest) error {
	ids, err := parseJobList(list)
	if err != nil {
		return err
	}
	return c.control(ctx, q, ids, changeError)
}

func parseJobList(list string) ([]jobID, error) {
	ids, err := parseJobIDs(strings.TrimPrefix(strings.TrimPrefix(strings.ToLower(list), "jobid="), "job="))
	if err != nil {
		return nil, invalid("invalid job id %.80q: %w", list, err)
	}
	return ids, nil
}

// changeError returns the error of a change. It names the setting of scontrol where the servers name an option of sbatch.
func changeError(id jobID, resp *berthv1.ControlSlurmJobResponse, err error) error {
	if resp.GetFinished() {
		return invalid("job %d has already finished", id.id)
	}
	if err == nil {
		return nil
	}
	p := *problem.From(err)
	if i := slices.IndexFunc(updateKeys, func(k updateKey) bool { return "--"+k.option == p.Field }); i >= 0 {
		p.Field = updateKeys[i].name
		return &p
	}
	return err
}
