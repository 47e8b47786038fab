package slurm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/workload/slurm"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const accountingFormat = "JobID,JobName,Partition,Account,AllocCPUS,State,ExitCode"

// field is a column of sacct. A negative width aligns it on the left.
type field struct {
	column[row]
	width int
}

var accountingFields = []field{
	{column[row]{"JobID", func(r row) any { return r.id() }}, -12},
	{column[row]{"JobIDRaw", func(r row) any { return r.GetId() }}, -12},
	{column[row]{"JobName", queueColumns['j'].value}, 10},
	{column[row]{"User", queueColumns['u'].value}, 9},
	{column[row]{"UID", queueColumns['U'].value}, 6},
	{column[row]{"Account", queueColumns['a'].value}, 10},
	{column[row]{"Partition", queueColumns['P'].value}, 10},
	{column[row]{"State", func(r row) any { return strings.Replace(r.state(), "COMPLETING", "RUNNING", 1) }}, 10},
	{column[row]{"ExitCode", func(r row) any { return r.exitCode() }}, 8},
	{column[row]{"Reason", queueColumns['r'].value}, 22},
	{column[row]{"Submit", queueColumns['V'].value}, 19},
	{column[row]{"Start", func(r row) any { return formatTime(r.GetStartTime(), "Unknown") }}, 19},
	{column[row]{"End", func(r row) any { return formatTime(r.GetEndTime(), "Unknown") }}, 19},
	{column[row]{"Elapsed", func(r row) any { return slurm.FormatTime(r.elapsed(), true) }}, 10},
	{column[row]{"ElapsedRaw", func(r row) any { return int64(r.elapsed().Seconds()) }}, 10},
	{column[row]{"Timelimit", func(r row) any { return r.limit(0, true) }}, 10},
	{column[row]{"AllocCPUS", queueColumns['C'].value}, 10},
	{column[row]{"NCPUS", queueColumns['C'].value}, 10},
	{column[row]{"NNodes", queueColumns['D'].value}, 8},
	{column[row]{"NodeList", func(r row) any { return cmp.Or(slurm.CompressHosts(r.GetNodes()), "None assigned") }}, 15},
	{column[row]{"ReqMem", func(r row) any {
		return slurm.FormatMemory(r.job.GetOptions().GetMemoryMib() * uint64(r.job.GetOptions().GetNodes()))
	}}, 10},
	{column[row]{"AllocTRES", func(r row) any { return tres(r.job.GetOptions(), r.job.GetCpusPerNode()) }}, 10},
	{column[row]{"MaxRSS", func(row) any { return "" }}, 10}, // Slurm reports it only for steps
	{column[row]{"Comment", func(r row) any { return r.job.GetOptions().GetComment() }}, 14},
	{column[row]{"WorkDir", queueColumns['Z'].value}, 20},
}

// selectFields returns the fields for names such as "jobid" or "JobName%30".
func selectFields(names []string) (fields []field, _ error) {
	for _, item := range names {
		name, width, sized := strings.Cut(strings.TrimSpace(item), "%")
		i := slices.IndexFunc(accountingFields, func(f field) bool {
			return name != "" && strings.HasPrefix(strings.ToLower(f.title), strings.ToLower(name))
		})
		n, err := strconv.ParseInt(width, 10, 12)
		if i < 0 || sized && (err != nil || n == 0) {
			return nil, invalid("the field %.40q is not supported", item)
		}
		if fields = append(fields, accountingFields[i]); sized {
			fields[len(fields)-1].width = int(n)
		}
	}
	return fields, nil
}

var relativeTime = regexp.MustCompile(`^now(?:([+-]\d{1,6})([a-z]*))?$`)

// parseMoment parses the times of --starttime and --endtime.
func parseMoment(text string, now time.Time) (time.Time, error) {
	midnight := time.Date(now.Year(), now.Month(), now.Day(), 0, 0, 0, 0, now.Location())
	if m := relativeTime.FindStringSubmatch(text); m != nil {
		n, _ := strconv.Atoi(m[1]) // 0 for "now"
		for unit, length := range map[string]time.Duration{"seconds": time.Second, "minutes": time.Minute, "hours": time.Hour, "days": 24 * time.Hour, "weeks": 7 * 24 * time.Hour} {
			if strings.HasPrefix(unit, cmp.Or(m[2], "s")) {
				return time.Unix(now.Unix()+int64(n)*int64(length.Seconds()), 0), nil
			}
		}
	}
	for _, prefix := range []string{"", midnight.Format("2006-01-02T")} {
		for _, layout := range []string{timeLayout, "2006-01-02T15:04", time.DateOnly} {
			if t, err := time.ParseInLocation(layout, prefix+text, now.Location()); err == nil {
				return t, nil
			}
		}
	}
	if text == "today" || text == "midnight" {
		return midnight, nil
	}
	return time.Time{}, errors.New("use YYYY-MM-DD[THH:MM[:SS]], HH:MM, today or now-2days")
}

func moment(spec string, target *time.Time) option {
	return option{spec: spec, set: func(value string) (err error) { *target, err = parseMoment(value, time.Now()); return err }}
}

func (c *invocation) sacct(ctx context.Context, args []string) error {
	var f filter
	var names []string
	var start, end time.Time
	var noHeader, allUsers, parsable, parsable2 bool
	err := c.parseOnlyOptions(slices.Concat([]option{
		{spec: "j,jobs=", set: f.addIDs}, {spec: "s,state=", set: f.addStates}, values("u,user=", &f.users), flag("a,allusers", &allUsers),
		values("r,partition=", &f.partitions), values("A,accounts=", &f.accounts), values("name=", &f.names), moment("S,starttime=", &start), moment("E,endtime=", &end),
		values("o,format=", &names), {spec: "b,brief", set: func(string) error { names = split("JobID,State,ExitCode"); return nil }},
		flag("n,noheader", &noHeader), flag("p,parsable", &parsable), flag("P,parsable2", &parsable2),
	}, harmless("X,allocations M,clusters= L,allclusters local"), c.ignored("D,duplicates units= noconvert"), refused("l,long json")), args)
	if err != nil {
		return err
	}
	if len(names) == 0 {
		names = split(cmp.Or(c.Getenv("SACCT_FORMAT"), accountingFormat))
	}
	fields, err := selectFields(names)
	if err != nil {
		return err
	}
	q := &berthv1.ListSlurmJobsRequest{IncludeFinished: true}
	if f.me = !allUsers && len(f.users)+len(f.ids) == 0; start.IsZero() && len(f.ids) == 0 {
		start, _ = parseMoment("today", time.Now())
	}
	if !start.IsZero() {
		q.Since = timestamppb.New(start)
	}
	rows, err := c.rows(ctx, &f, q)
	if err != nil {
		return err
	}
	write := func(text func(field) string) { c.writeFields(fields, text, parsable, parsable2) }
	if !noHeader {
		write(func(f field) string { return f.title })
	}
	if !noHeader && !parsable && !parsable2 {
		write(func(f field) string { return strings.Repeat("-", max(f.width, -f.width)) })
	}
	for _, r := range rows {
		if end.IsZero() || r.job.GetSubmitTime().GetSeconds() <= end.Unix() {
			write(func(f field) string { return fmt.Sprint(f.value(r)) })
		}
	}
	return nil
}

func (c *invocation) writeFields(fields []field, text func(field) string, parsable, parsable2 bool) {
	var line string
	for _, f := range fields {
		if parsable || parsable2 {
			line += strings.ReplaceAll(text(f), "|", "_") + "|" // a job's name must not add a field
		} else {
			line += pad(text(f), max(f.width, -f.width), f.width > 0, "+") + " "
		}
	}
	if parsable2 {
		line = strings.TrimSuffix(line, "|")
	}
	fmt.Fprintln(c.Out, line)
}
