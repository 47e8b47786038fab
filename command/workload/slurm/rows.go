package slurm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/workload/slurm"
	"github.com/berthd/berth/internal/workload/unixuser"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const timeLayout = "2006-01-02T15:04:05"

// row is a line of squeue or sacct.
type row struct {
	job *berthv1.SlurmJobStatus
	*berthv1.SlurmRecord
}

var stateCodes = map[string]string{
	"PENDING": "PD", "RUNNING": "R", "COMPLETING": "CG", "COMPLETED": "CD", "FAILED": "F", "CANCELLED": "CA", "TIMEOUT": "TO", "OUT_OF_MEMORY": "OOM", "NODE_FAIL": "NF",
	"PREEMPTED": "PR", "REQUEUED": "RQ",
}

func stateName(r *berthv1.SlurmRecord) string { return strings.ToUpper(r.GetState().String()) }

func (r row) state() string { return stateName(r.SlurmRecord) }

// id returns "7", "7_3" or "7_[4-9%2]".
func (r row) id() string {
	switch tasks := r.GetArrayTasks(); {
	case len(tasks) == 0:
		return fmt.Sprint(r.job.GetId())
	case len(tasks) == 1:
		return fmt.Sprintf("%d_%d", r.job.GetId(), tasks[0])
	}
	return fmt.Sprintf("%d_[%s]", r.job.GetId(), r.tasks())
}

func (r row) tasks() string {
	if len(r.GetArrayTasks()) > 1 {
		return slurm.FormatArray(r.GetArrayTasks(), r.job.GetOptions().GetArrayLimit())
	}
	return slurm.FormatArray(r.GetArrayTasks(), 0)
}

func (r row) cpus() uint32 { return r.job.GetCpusPerNode() * r.job.GetOptions().GetNodes() }

func (r row) elapsed() time.Duration {
	if r.GetStartTime() == nil {
		return 0
	}
	return max(cmp.Or(r.GetEndTime(), timestamppb.Now()).AsTime().Sub(r.GetStartTime().AsTime()), 0)
}

// limit formats the time limit less a duration.
func (r row) limit(less time.Duration, padded bool) string {
	if limit := r.job.GetOptions().GetTimeLimit(); limit != nil {
		return slurm.FormatTime(limit.AsDuration()-less, padded)
	}
	return "UNLIMITED"
}

// start returns when the job has started, or is expected to.
func (r row) start() *timestamppb.Timestamp { return cmp.Or(r.GetStartTime(), r.GetExpectedStart()) }

func (r row) exitCode() string { return fmt.Sprintf("%d:%d", r.GetExitCode(), r.GetExitSignal()) }

func formatTime(t *timestamppb.Timestamp, absent string) string {
	if t == nil {
		return absent
	}
	return t.AsTime().Local().Format(timeLayout)
}

// tres describes the resources of a whole job.
func tres(o *berthv1.SlurmOptions, cpusPerNode uint32) string {
	text := fmt.Sprintf("cpu=%d,mem=%s,node=%d", cpusPerNode*o.GetNodes(), slurm.FormatMemory(o.GetMemoryMib()*uint64(o.GetNodes())), o.GetNodes())
	if gpus := slurm.GPUsPerNode(o); gpus > 0 {
		text += fmt.Sprint(",gres/gpu=", gpus*o.GetNodes())
	}
	return text
}

// jobID is an ID as users write it: "7", "7_3", "7_[1-3]" or "7.batch".
type jobID struct {
	id    uint64
	tasks []uint32
}

func parseJobIDs(list string) (ids []jobID, _ error) {
	inside := false
	for _, text := range strings.FieldsFunc(list, func(r rune) bool {
		inside = r == '[' || inside && r != ']'
		return !inside && (r == ',' || r == ' ')
	}) {
		number, tasks, isElement := strings.Cut(strings.TrimSuffix(text, ".batch"), "_")
		var id jobID
		var err error
		if id.id, err = strconv.ParseUint(number, 10, 64); err == nil && isElement && tasks != "*" {
			id.tasks, _, err = slurm.ParseArray(strings.Trim(tasks, "[]"))
		}
		if err != nil {
			return nil, errors.New("use job IDs such as 7, 7_3 or 7_[1-3]")
		}
		ids = append(ids, id)
	}
	return ids, nil
}

// filter selects rows. An empty list selects all.
type filter struct {
	ids                                        []jobID
	users, partitions, accounts, names, states []string
	me                                         bool
	// earlierRuns adds a row for each run before a requeue.
	earlierRuns bool
}

func (f *filter) addIDs(list string) error {
	ids, err := parseJobIDs(list)
	f.ids = append(f.ids, ids...)
	return err
}

// otherStates are Slurm's states that no job has here.
const otherStates = "ALL S SUSPENDED CF CONFIGURING BF BOOT_FAIL DL DEADLINE RS RESIZING ST STOPPED SE SPECIAL_EXIT RV REVOKED"

func (f *filter) addStates(list string) error {
	for _, state := range split(strings.ToUpper(list)) {
		for name, code := range stateCodes {
			if state == code {
				state = name
			}
		}
		if stateCodes[state] == "" && !slices.Contains(strings.Fields(otherStates), state) {
			return errors.New("use states such as PD, RUNNING or all")
		}
		f.states = append(f.states, state)
	}
	return nil
}

func within(list []string, values ...string) bool {
	return len(list) == 0 || slices.ContainsFunc(values, func(v string) bool { return slices.Contains(list, v) })
}

// narrow returns the part of a record that the IDs select, or nil.
func (f *filter) narrow(r row) *berthv1.SlurmRecord {
	var tasks []uint32
	for _, id := range f.ids {
		switch {
		case len(id.tasks) == 0 && (id.id == r.job.GetId() || id.id == r.GetId()):
			return r.SlurmRecord
		case id.id == r.job.GetId():
			tasks = append(tasks, slices.DeleteFunc(slices.Clone(id.tasks), func(task uint32) bool { return !slices.Contains(r.GetArrayTasks(), task) })...)
		}
	}
	switch {
	case len(f.ids) == 0 || len(tasks) > 0 && len(r.GetArrayTasks()) == 1:
		return r.SlurmRecord
	case len(tasks) == 0:
		return nil
	}
	return r.withTasks(slices.Compact(slices.Sorted(slices.Values(tasks))))
}

// withTasks returns a record for some of the elements that have not been placed.
func (r row) withTasks(tasks []uint32) *berthv1.SlurmRecord {
	return &berthv1.SlurmRecord{
		Id: r.GetId(), State: r.GetState(), Reason: r.GetReason(), CancelledBy: r.CancelledBy, ExpectedStart: r.GetExpectedStart(), EndTime: r.GetEndTime(), ArrayTasks: tasks,
	}
}

// runs returns the selected rows of a record.
func (f *filter) runs(job *berthv1.SlurmJobStatus, record *berthv1.SlurmRecord) (rows []row) {
	if record = f.narrow(row{job, record}); record == nil {
		return nil
	}
	for _, run := range record.GetEarlierRuns() {
		if run.Id, run.ArrayTasks = record.GetId(), record.GetArrayTasks(); f.earlierRuns {
			rows = append(rows, row{job, run})
		}
	}
	return slices.DeleteFunc(append(rows, row{job, record}), func(r row) bool { return !within(f.states, r.state(), "ALL") })
}

// rows returns the selected rows in the order of their IDs.
func (c *invocation) rows(ctx context.Context, f *filter, q *berthv1.ListSlurmJobsRequest) (rows []row, _ error) {
	for _, id := range f.ids {
		q.Ids = append(q.Ids, id.id)
	}
	for i, account := range f.accounts {
		f.accounts[i] = foldName(account)
	}
	jobs, caller, err := c.list(ctx, q)
	local, _ := unixuser.Local()
	for _, job := range jobs {
		// The caller's name on this host may differ from the one in Berth.
		names, own := []string{job.GetUser(), fmt.Sprint(job.GetUid())}, job.GetUser() == caller || caller == "" && job.GetUid() == local.GetUid()
		if own {
			names = append(names, local.GetName(), c.Getenv("USER"))
		}
		if f.me && !own || !within(f.users, names...) || !within(f.partitions, job.GetPartition()) || !within(f.accounts, job.GetNamespace()) || !within(f.names, job.GetOptions().GetName()) {
			continue
		}
		for _, record := range job.GetRecords() {
			rows = append(rows, f.runs(job, record)...)
		}
	}
	return rows, err
}

// expand gives each waiting element of an array its own row.
func expand(rows []row) (all []row) {
	for _, r := range rows {
		if len(r.GetArrayTasks()) <= 1 {
			all = append(all, r)
			continue
		}
		for _, task := range r.GetArrayTasks() {
			all = append(all, row{r.job, r.withTasks([]uint32{task})})
		}
	}
	return all
}
