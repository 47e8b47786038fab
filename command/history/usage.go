package history

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// maxRows is the most rows that servers return.
const maxRows = 100_000

// UsageCommand returns `berth usage`.
func UsageCommand(a *cli.App) *cobra.Command {
	var asCSV bool
	q := &berthv1.GetUsageReportRequest{}
	cmd := a.Remote("usage", "Show allocated and used resources and their cost, by project, user or job",
		"Reports on the last 30 days by default. It covers all that you may read, unless you pass -namespace. "+
			"Hours are allocated resources multiplied by the time for which they were held. USED and IDLE compare them with measurements. "+
			"Costs appear if the cluster has the resource prices.\n"+
			"Allocated hours run from placement until an allocation ends, so a stopped VM holds only storage. A GPU share counts as its fraction, and "+
			"a MIG instance as one GPU. Storage covers allocations' disks, and volumes with their snapshots, including those in the recycle bin. "+
			"Addresses are public IPv4 addresses.\n"+
			"Used hours are lower if measurements are missing. A GPU without measurements, such as a MIG instance or one in a VM, counts neither as "+
			"used nor as idle.\n"+
			"A scheduled run is charged to the schedule's creator, and a volume outside a VM is charged to no user. A deleted project keeps its rows, "+
			"which need read in every namespace. The table has up to 1,000 rows, and -csv and -json up to 100,000. In CSV, user_id and project_id "+
			"tell equal names apart.",
		func(ctx context.Context, c *client.Client, _ []string) error {
			if q.Namespace = namespace(a); q.GetIdleGpus() {
				q.By = cmp.Or(q.GetBy(), "job")
			}
			if q.By = cmp.Or(q.GetBy(), "project"); asCSV || a.Structured() {
				q.Limit = maxRows
			}
			report, err := c.History.GetUsageReport(ctx, q)
			if err != nil {
				return err
			}
			if asCSV && report.GetOmittedRows() > 0 { // an invoice must not lack rows
				return problem.New(problem.Exhausted, "", "the report has more than %d rows", maxRows).WithRemedy("select a shorter period, a namespace or a user")
			}
			defer noteExtent(a, report.GetExtent(), report.GetSince(), false)
			if asCSV {
				return writeCSV(a.Out, report)
			}
			return a.Show(report, func() { printUsage(a, q, report) })
		})
	registerPeriod(cmd.Flags(), &q.Since, &q.Until)
	f := cmd.Flags()
	f.Func("month", "report on a calendar `month` in local time, such as 2026-11", func(text string) error {
		start, err := time.ParseInLocation("2006-01", text, time.Local)
		if err != nil {
			return errors.New("expected a year and a month, such as 2026-11")
		}
		q.Since, q.Until = timestamppb.New(start), timestamppb.New(start.AddDate(0, 1, 0))
		return nil
	})
	f.StringVar(&q.By, "by", "", "`grouping` of the rows: project, user or job (default project)")
	f.StringVar(&q.User, "user", "", "report only on the user or token with this `name`")
	f.BoolVar(&q.IdleGpus, "idle-gpus", false, "list the jobs whose GPUs were idle, the most idle GPU-hours first")
	f.BoolVar(&asCSV, "csv", false, "print all figures as CSV")
	a.WithOutput(cmd)
	for _, pair := range [][]string{{"month", "since"}, {"month", "until"}, {"csv", "json"}, {"csv", "template"}} {
		cmd.MarkFlagsMutuallyExclusive(pair...)
	}
	return cmd
}

func printUsage(a *cli.App, q *berthv1.GetUsageReportRequest, report *berthv1.UsageAccounting) {
	a.Printf("From %s to %s\n", formatTime(report.GetSince()), formatTime(report.GetUntil()))
	switch {
	case len(report.GetRows()) > 0:
	case q.GetIdleGpus():
		a.Printf("No measured GPU was idle.\n")
		return
	default:
		a.Printf("No resources were allocated.\n")
		return
	}
	t := ui.NewTable(ui.Column{Title: strings.ToUpper(q.GetBy()), Shrink: 16}, ui.Column{Title: "USER", Drop: 4},
		ui.Number("GPU-HOURS", 1), ui.Number("IDLE", 1), ui.Number("CPU-HOURS", 0), ui.Number("USED", 5), ui.Number("MEMORY-GIB-H", 2), ui.Number("USED", 6),
		ui.Number("STORAGE-GIB-H", 3), ui.Number("USED-IN-VOLUMES", 7), ui.Number("ADDRESS-H", 3), ui.Number(strings.TrimSpace("COST "+ui.OneLine(report.GetPrices().GetCurrency())), 1))
	total := report.GetTotal()
	add := func(name, user string, r *berthv1.UsageRow) {
		var idle, stored, cost string
		if r.IdleGpuHours != nil {
			idle = percent(r.IdleGpuHours, r.GetIdleGpuHours()+r.GetUsedGpuHours())
		}
		if r.UsedStorageGibHours != nil {
			stored = hours(r.GetUsedStorageGibHours(), 1)
		}
		if r.Cost != nil {
			cost = grouped(r.GetCost(), 2)
		}
		t.Add(name, user, hours(r.GetGpuHours(), total.GetGpuHours()), idle, hours(r.GetCpuHours(), 1), percent(r.UsedCpuHours, r.GetCpuHours()),
			hours(r.GetMemoryGibHours(), 1), percent(r.UsedMemoryGibHours, r.GetMemoryGibHours()),
			hours(r.GetStorageGibHours(), total.GetStorageGibHours()), stored, hours(r.GetAddressHours(), total.GetAddressHours()), cost)
	}
	for _, r := range report.GetRows() {
		name, user := labels(q.GetBy(), r)
		add(name, user, r)
	}
	if len(report.GetRows()) > 1 {
		add("Total", "", total)
	}
	if n := report.GetOmittedRows(); n > 0 {
		defer a.Note("The total includes %s; list all with -csv.", ui.Count(n, "more row"))
	}
	a.Table(t)
}

// labels returns the first two cells of a row.
func labels(by string, r *berthv1.UsageRow) (name, user string) {
	if by == "user" {
		return cmp.Or(formatUser(r.GetUser()), "(none)"), ""
	}
	name = cmp.Or(r.GetNamespace(), "(cluster)")
	if by == "job" {
		if name += "/" + r.GetName(); r.GetKind() != "job" {
			name = r.GetKind() + " " + name
		}
	}
	if r.GetNamespaceDeleted() {
		name += " (deleted project)"
	}
	return name, formatUser(r.GetUser())
}

// hours formats a cell. It is empty, so that the column is dropped, if the column's total is 0.
func hours(value, total float64) string {
	switch {
	case total == 0:
		return ""
	case value >= 100 || value == 0:
		return grouped(value, 0)
	case value < 0.005:
		return "<0.01"
	}
	return grouped(value, 2)
}

func percent(part *float64, whole float64) string {
	if part == nil || whole == 0 {
		return ""
	}
	return fmt.Sprintf("%.0f%%", math.Round(100**part/whole))
}

// grouped formats a number that is not negative with thousands separators.
func grouped(value float64, decimals int) string {
	text := strconv.FormatFloat(value, 'f', decimals, 64)
	whole, _, _ := strings.Cut(text, ".")
	for i := len(whole) - 3; i > 0; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}
