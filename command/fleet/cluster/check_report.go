package cluster

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/fleet/fleetkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// maxHostColumns is the number of hosts up to which the table has a column for each. Larger reports show counts.
	maxHostColumns = 8
	// maxNamed is the number of hosts that a finding names.
	maxNamed = 10
)

var outcomes = []berthv1.CheckResult_Outcome{
	berthv1.CheckResult_ok, berthv1.CheckResult_slow, berthv1.CheckResult_failed, berthv1.CheckResult_unknown, berthv1.CheckResult_skipped,
}

func (a *app) printReport(name string, report *berthv1.ClusterCheckStatus) {
	if len(report.GetRows()) > 0 {
		table := countsTable(report)
		if report.GetHosts() <= maxHostColumns && report.GetOmitted() == 0 {
			table = hostsTable(report)
		}
		a.Table(table)
		a.Printf("\n")
	}
	var again []string
	for _, f := range findingsOf(report) {
		a.Printf("%s: %s: %s.\n", hostList(f.nodes), ui.OneLine(f.title), strings.TrimSuffix(ui.OneLine(f.cause), "."))
		if f.remedy != "" {
			a.Printf("  %s.\n", cli.Capitalize(ui.OneLine(f.remedy)))
		}
		if f.outcome == berthv1.CheckResult_failed || f.outcome == berthv1.CheckResult_unknown {
			again = append(again, f.nodes...)
		}
	}
	if report.GetOmitted() > 0 {
		a.Printf("The report counts %s that it does not list. For all details, check fewer hosts with -pool or -node.\n", ui.Count(report.GetOmitted(), "result"))
	}
	took := report.GetEndTime().AsTime().Sub(report.GetStartTime().AsTime()).Round(time.Second)
	a.Printf("Check %s: %s, %s in %s.\n", name, a.Status(report.GetState()), ui.Count(report.GetHosts(), "host"), took)
	switch again = slices.Compact(slices.Sorted(slices.Values(again))); {
	case report.GetState() == fleetkind.CheckPassed:
	case len(again) == 0:
		a.Printf("%s.\n", cli.Capitalize(ui.OneLine(report.GetMessage())))
	case len(again) <= maxNamed:
		a.Printf("After the repair, run: berth cluster check -node %s\n", ui.OneLine(strings.Join(again, ",")))
	}
}

func hostsTable(report *berthv1.ClusterCheckStatus) *ui.Table {
	var nodes []string
	for _, row := range report.GetRows() {
		for _, r := range row.GetResults() {
			nodes = append(nodes, r.GetNode())
		}
	}
	nodes = slices.Compact(slices.Sorted(slices.Values(nodes)))
	t := ui.NewTable(ui.Column{Title: "CHECK", Shrink: 16})
	for _, node := range nodes {
		t.Columns = append(t.Columns, ui.Column{Title: ui.OneLine(node), Shrink: 7})
	}
	for _, row := range report.GetRows() {
		cells := append([]any{row.GetTitle()}, slices.Repeat([]any{"-"}, len(nodes))...)
		for _, r := range row.GetResults() {
			cells[1+slices.Index(nodes, r.GetNode())] = ui.Cell{Text: r.GetSummary(), Style: ui.StatusStyle(r.GetOutcome().String())}
		}
		t.Add(cells...)
	}
	return t
}

func countsTable(report *berthv1.ClusterCheckStatus) *ui.Table {
	t := ui.NewTable(ui.Column{Title: "CHECK", Shrink: 16})
	for _, o := range outcomes {
		t.Columns = append(t.Columns, ui.Column{Title: strings.ToUpper(o.String()), Right: true})
	}
	for _, row := range report.GetRows() {
		cells := []any{row.GetTitle()}
		for _, o := range outcomes {
			cells = append(cells, row.GetCounts()[o.String()])
		}
		t.Add(cells...)
	}
	return t
}

// finding is a cause that one or more hosts share.
type finding struct {
	title, cause, remedy string
	outcome              berthv1.CheckResult_Outcome
	nodes                []string
}

// findingsOf returns the results that have a cause, with the failures last, where a terminal still shows them.
func findingsOf(report *berthv1.ClusterCheckStatus) (all []*finding) {
	for _, row := range report.GetRows() {
		shared := map[[2]string]*finding{}
		for _, r := range row.GetResults() {
			key := [2]string{r.GetCause(), r.GetRemedy()}
			if r.GetCause() == "" {
				continue
			}
			if shared[key] == nil {
				shared[key] = &finding{title: row.GetTitle(), cause: r.GetCause(), remedy: r.GetRemedy(), outcome: r.GetOutcome()}
				all = append(all, shared[key])
			}
			shared[key].nodes = append(shared[key].nodes, r.GetNode())
		}
	}
	order := []berthv1.CheckResult_Outcome{berthv1.CheckResult_ok, berthv1.CheckResult_skipped, berthv1.CheckResult_slow, berthv1.CheckResult_unknown, berthv1.CheckResult_failed}
	slices.SortStableFunc(all, func(a, b *finding) int { return slices.Index(order, a.outcome) - slices.Index(order, b.outcome) })
	return all
}

func hostList(nodes []string) string {
	text := strings.Join(nodes[:min(len(nodes), maxNamed)], ", ")
	if len(nodes) > maxNamed {
		text += fmt.Sprintf(" and %d more", len(nodes)-maxNamed)
	}
	return ui.OneLine(text)
}
