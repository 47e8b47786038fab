package slurm

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/workload/slurm"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	queueFormat     = "%.18i %.9P %.8j %.8u %.2t %.10M %.6D %R"
	longQueueFormat = "%.18i %.9P %.8j %.8u %.8T %.10M %.9l %.6D %R"
	startFormat     = "%.18i %.9P %.8j %.8u %.2t %.19S %.6D %20Y %R"
	// recentlyFinished is how long squeue can show a finished job. Workflow managers poll for its result.
	recentlyFinished = 5 * time.Minute
)

var queueColumns = map[byte]column[row]{
	'i': {"JOBID", func(r row) any { return r.id() }},
	'A': {"JOBID", func(r row) any { return r.GetId() }},
	'F': {"ARRAY_JOB_ID", func(r row) any { return r.job.GetId() }},
	'K': {"ARRAY_TASK_ID", func(r row) any { return cmp.Or(r.tasks(), "N/A") }},
	'j': {"NAME", func(r row) any { return r.job.GetOptions().GetName() }},
	'k': {"COMMENT", func(r row) any { return cmp.Or(r.job.GetOptions().GetComment(), "(null)") }},
	'u': {"USER", func(r row) any { return r.job.GetUser() }},
	'U': {"UID", func(r row) any { return r.job.GetUid() }},
	'a': {"ACCOUNT", func(r row) any { return r.job.GetNamespace() }},
	'P': {"PARTITION", func(r row) any { return r.job.GetPartition() }},
	'q': {"QOS", func(row) any { return "(null)" }},
	'Q': {"PRIORITY", func(r row) any { return r.job.GetPriority() }},
	't': {"ST", func(r row) any { return stateCodes[r.state()] }},
	'T': {"STATE", func(r row) any { return r.state() }},
	'r': {"REASON", func(r row) any { return cmp.Or(r.GetReason(), "None") }},
	'M': {"TIME", func(r row) any { return slurm.FormatTime(r.elapsed(), false) }},
	'l': {"TIME_LIMIT", func(r row) any { return r.limit(0, false) }},
	'L': {"TIME_LEFT", func(r row) any { return r.limit(r.elapsed(), false) }},
	'V': {"SUBMIT_TIME", func(r row) any { return formatTime(r.job.GetSubmitTime(), "N/A") }},
	'S': {"START_TIME", func(r row) any { return formatTime(r.start(), "N/A") }},
	'e': {"END_TIME", func(r row) any { return formatTime(r.endOrDeadline(), "N/A") }},
	'D': {"NODES", func(r row) any { return r.job.GetOptions().GetNodes() }},
	'C': {"CPUS", func(r row) any { return r.cpus() }},
	'c': {"MIN_CPUS", func(r row) any { return r.job.GetCpusPerNode() }},
	'm': {"MIN_MEMORY", func(r row) any {
		return slurm.FormatMemory(cmp.Or(r.job.GetOptions().GetMemoryPerCpuMib(), r.job.GetOptions().GetMemoryMib()))
	}},
	'b': {"TRES_PER_NODE", func(r row) any {
		if n := slurm.GPUsPerNode(r.job.GetOptions()); n > 0 {
			return fmt.Sprint("gres:gpu:", n)
		}
		return "N/A"
	}},
	'f': {"FEATURES", func(r row) any { return cmp.Or(strings.Join(r.job.GetOptions().GetFeatures(), "&"), "(null)") }},
	'Z': {"WORK_DIR", func(r row) any { return r.job.GetOptions().GetWorkDir() }},
	'N': {"NODELIST", func(r row) any { return slurm.CompressHosts(r.GetNodes()) }},
	'Y': {"SCHEDNODES", func(row) any { return "(null)" }},
	'B': {"EXEC_HOST", func(r row) any { return append(slices.Clone(r.GetNodes()), "n/a")[0] }},
	'R': {"NODELIST(REASON)", func(r row) any {
		if r.GetReason() != "" {
			return "(" + r.GetReason() + ")"
		}
		return slurm.CompressHosts(r.GetNodes())
	}},
}

func (r row) endOrDeadline() *timestamppb.Timestamp {
	if limit := r.job.GetOptions().GetTimeLimit(); r.GetEndTime() == nil && limit != nil && r.start() != nil {
		return timestamppb.New(r.start().AsTime().Add(limit.AsDuration()))
	}
	return r.GetEndTime()
}

func (c *invocation) squeue(ctx context.Context, args []string) error {
	var f filter
	var noHeader, long, elements, byStart bool
	format := c.Getenv("SQUEUE_FORMAT")
	rest, err := c.parse(slices.Concat([]option{
		{spec: "j,jobs=", set: f.addIDs}, {spec: "t,states=", set: f.addStates}, values("u,user=", &f.users), flag("me", &f.me),
		values("p,partition=", &f.partitions), values("A,account=", &f.accounts), values("n,name=", &f.names),
		text("o,format=", &format), flag("h,noheader", &noHeader), flag("l,long", &long), flag("r,array", &elements), flag("start", &byStart),
	}, harmless("a,all local noconvert"), c.ignored("S,sort= M,clusters="), refused("O,Format= i,iterate= s,steps[=] w,nodelist= json")), args, true)
	if err == nil && f.addIDs(strings.Join(rest, ",")) != nil {
		err = invalid("unexpected argument %.80q", rest[0])
	}
	if err != nil {
		return err
	}
	if byStart {
		format, f.states = cmp.Or(format, startFormat), split(cmp.Or(strings.Join(f.states, ","), "PENDING"))
	} else if long {
		format = cmp.Or(format, longQueueFormat)
	}
	header, line, err := formatter(cmp.Or(format, queueFormat), queueColumns)
	if err != nil {
		return err
	}
	q := &berthv1.ListSlurmJobsRequest{IncludeFinished: len(f.states) > 0, Since: timestamppb.New(time.Now().Add(-recentlyFinished))}
	if len(f.states) == 0 {
		f.states = []string{"PENDING", "RUNNING", "COMPLETING"}
	}
	rows, err := c.rows(ctx, &f, q)
	if err != nil {
		return err
	}
	if len(rows) == 0 && len(f.ids) == 1 { // a finished job is still a valid one
		if jobs, _, err := c.list(ctx, &berthv1.ListSlurmJobsRequest{Ids: []uint64{f.ids[0].id}, IncludeFinished: true}); err == nil && len(jobs) == 0 {
			return invalid("Invalid job id specified") // clients match Slurm's spelling
		}
	}
	if elements {
		rows = expand(rows)
	}
	sortQueue(rows, byStart)
	if !noHeader {
		fmt.Fprintln(c.Out, header)
	}
	for _, r := range rows {
		fmt.Fprintln(c.Out, line(r))
	}
	return nil
}

func sortQueue(rows []row, byStart bool) {
	slices.SortStableFunc(rows, func(a, b row) int {
		order := cmp.Or(cmp.Compare(a.job.GetPartition(), b.job.GetPartition()), cmp.Compare(stateCodes[a.state()], stateCodes[b.state()]))
		if order == 0 && a.GetState() == berthv1.SlurmRecord_pending {
			return cmp.Compare(b.job.GetPriority(), a.job.GetPriority())
		}
		return order
	})
	if byStart { // unknown times are last
		seconds := func(r row) int64 { return cmp.Or(r.start().GetSeconds(), math.MaxInt64) }
		slices.SortStableFunc(rows, func(a, b row) int { return cmp.Compare(seconds(a), seconds(b)) })
	}
}
