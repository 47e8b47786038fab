package history

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// outcome is one of a replay's two or three outcomes.
type outcome struct {
	name string
	*berthv1.ReplayOutcome
}

func outcomesOf(r *berthv1.HistoryReplay) []outcome {
	all := []outcome{{"as it was", r.GetRecorded()}, {"replayed", r.GetUnchanged()}}
	if r.GetChanged() != nil {
		all = append(all, outcome{"with the change", r.GetChanged()})
	}
	return all
}

// figure is a row of the totals, and a column of the projects. Its text is empty if it does not apply.
type figure struct {
	name   string
	column ui.Column
	text   func(*berthv1.ReplayRow) string
}

func figuresOf(r *berthv1.HistoryReplay) []figure {
	// A count is left out if it is 0 in every outcome.
	count := func(get func(*berthv1.ReplayRow) uint64) func(*berthv1.ReplayRow) string {
		return func(row *berthv1.ReplayRow) string {
			if !slices.ContainsFunc(outcomesOf(r), func(o outcome) bool { return get(o.GetTotal()) > 0 }) {
				return ""
			}
			return grouped(float64(get(row)), 0)
		}
	}
	cost := func(row *berthv1.ReplayRow) string {
		if row.Cost == nil {
			return ""
		}
		return grouped(row.GetCost(), 2)
	}
	currency := ui.OneLine(r.GetPrices().GetCurrency())
	return []figure{
		{"instances started", ui.Number("STARTED", 4), count((*berthv1.ReplayRow).GetStarted)},
		{"still waiting", ui.Number("WAITING", 2), count((*berthv1.ReplayRow).GetWaiting)},
		{"cancelled in the queue", ui.Column{Omit: true}, count((*berthv1.ReplayRow).GetCancelled)},
		{"preempted or lost", ui.Column{Omit: true}, count((*berthv1.ReplayRow).GetInterruptions)},
		{"wait, mean", ui.Number("MEAN WAIT", 0), func(row *berthv1.ReplayRow) string { return formatWait(row.GetMeanWait().AsDuration()) }},
		{"wait, p90", ui.Number("P90 WAIT", 0), func(row *berthv1.ReplayRow) string { return formatWait(row.GetP90Wait().AsDuration()) }},
		{"CPU use", ui.Number("CPU", 1), func(row *berthv1.ReplayRow) string { return percent(row.CpuUtilization, 1) }},
		{"memory use", ui.Number("MEMORY", 3), func(row *berthv1.ReplayRow) string { return percent(row.MemoryUtilization, 1) }},
		{"GPU use", ui.Number("GPU", 1), func(row *berthv1.ReplayRow) string { return percent(row.GpuUtilization, 1) }},
		{strings.TrimSpace("cost " + currency), ui.Number(strings.TrimSpace("COST "+currency), 1), cost},
	}
}

// formatWait returns the two largest units of a duration, such as "5h10m" or "41m05s".
func formatWait(d time.Duration) string {
	switch seconds := int64(d.Round(time.Second).Seconds()); {
	case seconds < 60:
		return fmt.Sprintf("%ds", seconds)
	case seconds < 3600:
		return fmt.Sprintf("%dm%02ds", seconds/60, seconds%60)
	}
	minutes := int64(d.Round(time.Minute).Minutes())
	return fmt.Sprintf("%dh%02dm", minutes/60, minutes%60)
}

func printReplay(a *cli.App, r *berthv1.HistoryReplay, change string) {
	a.Printf("From %s to %s\n", formatTime(r.GetSince()), formatTime(r.GetUntil()))
	if change != "" {
		a.Printf("Change: %s\n", change)
	}
	if len(r.GetRecorded().GetProjects()) == 0 {
		a.Printf("Nothing ran or waited in the period.\n")
		return
	}
	for _, t := range []*ui.Table{totalsTable(r), projectsTable(r)} {
		a.Printf("\n")
		a.Table(t)
	}
	for _, c := range chartsOf(r) {
		a.Printf("\n%s", c.text(outcomesOf(r)))
	}
	a.Printf("\n%s\n", ui.Wrap(describeError(r), a.Term.Width, ""))
}

func totalsTable(r *berthv1.HistoryReplay) *ui.Table {
	t := ui.NewTable(ui.Column{})
	for _, o := range outcomesOf(r) {
		t.Columns = append(t.Columns, ui.Number(strings.ToUpper(o.name), 0))
	}
	for _, f := range figuresOf(r) {
		row := []any{f.name}
		for _, o := range outcomesOf(r) {
			row = append(row, f.text(o.GetTotal()))
		}
		if slices.ContainsFunc(row[1:], func(cell any) bool { return cell != "" }) {
			t.Add(row...)
		}
	}
	return t
}

func projectsTable(r *berthv1.HistoryReplay) *ui.Table {
	t, figures := ui.NewTable(ui.Column{Title: "PROJECT", Shrink: 12}, ui.Column{}), figuresOf(r)
	for _, f := range figures {
		t.Columns = append(t.Columns, f.column)
	}
	for i, p := range r.GetRecorded().GetProjects() {
		name := p.GetNamespace()
		if p.GetNamespaceDeleted() {
			name += " (deleted)"
		}
		for _, o := range outcomesOf(r) {
			row := []any{name, o.name}
			for _, f := range figures {
				row = append(row, f.text(o.GetProjects()[i]))
			}
			t.Add(row...)
		}
	}
	return t
}

// describeError says how far the simulation is from what happened, and whether the change's effect exceeds that.
func describeError(r *berthv1.HistoryReplay) string {
	wait := func(o *berthv1.ReplayOutcome) time.Duration { return o.GetTotal().GetMeanWait().AsDuration() }
	off := wait(r.GetUnchanged()) - wait(r.GetRecorded())
	text := "The replay without a change misses the real mean wait by " + formatWait(off.Abs())
	if r.WaitError != nil {
		text += fmt.Sprintf(" (%.1f%%)", 100*math.Abs(r.GetWaitError()))
	}
	switch effect := wait(r.GetChanged()) - wait(r.GetUnchanged()); {
	case r.GetChanged() == nil:
		return text + "."
	case effect.Abs() < time.Second:
		return text + ". The change has no effect on the mean wait."
	case effect.Abs() <= off.Abs():
		return text + ". The change's effect of " + formatWait(effect.Abs()) + " is within that error."
	case effect < 0:
		return text + ". The change shortens the mean wait by " + formatWait(-effect) + "."
	default:
		return text + ". The change lengthens the mean wait by " + formatWait(effect) + "."
	}
}
