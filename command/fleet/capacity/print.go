package capacity

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/fleet/failure"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// The bounds of the table: rows for each verdict, names in a row, and impacts in a row.
const maxRows, maxNames, maxLines = 10, 3, 3

var styles = map[berthv1.FailureOutcome_Verdict]ui.Style{failure.Fails: ui.Bad, failure.Unknown: ui.Warn}

// row is a result that some hosts or racks share.
type row struct {
	domain  string
	verdict berthv1.FailureOutcome_Verdict
	names   []string
	lines   []string
}

// linesOf describes a failure without naming its domain.
func linesOf(f *berthv1.FailureOutcome) (lines []string) {
	impacts := slices.DeleteFunc(slices.Clone(f.GetImpacts()), func(x *berthv1.FailureImpact) bool { return x.GetVerdict() == failure.Survives })
	if len(impacts) == 0 && f.GetPreempted() > 0 {
		return []string{"everything restarts elsewhere, by preempting other work"}
	} else if len(impacts) == 0 {
		return []string{"everything restarts elsewhere"}
	}
	for _, impact := range impacts[:min(len(impacts), maxLines)] {
		lines = append(lines, failure.Text(impact))
	}
	more := len(impacts) - len(lines)
	if len(impacts) == len(f.GetImpacts()) { // otherwise only remarks follow
		more += int(f.GetMoreImpacts())
	}
	if more > 0 {
		lines = append(lines, fmt.Sprintf("and %d more", more))
	}
	return lines
}

// rowsOf groups the failures that have equal results, and keeps their order.
func rowsOf(failures []*berthv1.FailureOutcome) (rows []*row) {
	byResult := map[string]*row{}
	for _, f := range failures {
		lines := linesOf(f)
		key := f.GetDomain() + "\n" + strings.Join(lines, "\n")
		if byResult[key] == nil {
			byResult[key] = &row{domain: f.GetDomain(), verdict: f.GetVerdict(), lines: lines}
			rows = append(rows, byResult[key])
		}
		byResult[key].names = append(byResult[key].names, f.GetName())
	}
	return rows
}

func (r *row) subject() string {
	text := strings.Join(r.names[:min(len(r.names), maxNames)], ", ")
	if more := len(r.names) - maxNames; more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	switch {
	case r.domain == failure.Host:
		return text
	case len(r.names) == 1:
		return r.domain + " " + text
	}
	return r.domain + "s " + text
}

func printReport(a *cli.App, report *berthv1.CapacityReport) {
	rows := rowsOf(report.GetFailures())
	if len(rows) == 0 {
		a.Printf("No host runs work that you can see.\n")
		return
	}
	t, shown, listed := ui.NewTable(ui.Column{Title: "IF THIS FAILS"}, ui.Column{Title: "RESULT"}), map[berthv1.FailureOutcome_Verdict]int{}, 0
	for _, r := range rows {
		if shown[r.verdict]++; shown[r.verdict] > maxRows {
			continue
		}
		subject := r.subject()
		for _, line := range r.lines {
			t.Add(subject, ui.Cell{Text: line, Style: styles[r.verdict]})
			subject = ""
		}
		listed += len(r.names)
	}
	a.Table(t)
	hosts, racks := report.GetHosts(), report.GetRacks()
	if int(total(hosts)+total(racks)) > listed {
		a.Printf("\nNot all are listed. Something is lost with %d of %s and %d of %s; -json has more.\n",
			hosts.GetFails(), ui.Count(total(hosts), "host"), racks.GetFails(), ui.Count(total(racks), "rack"))
	}
	if first := rows[0]; first.verdict != failure.Survives {
		flag := map[string]string{failure.Rack: "-rack "}[first.domain]
		a.Printf("\nFor the reasons and remedies, run: berth capacity %s%s\n", flag, ui.OneLine(first.names[0]))
	}
	if report.GetOutdated() {
		a.Note("The cluster has changed since this check, which began %s.", ui.Ago(report.GetCheckTime()))
	}
}

func total(c *berthv1.FailureCounts) uint32 { return c.GetSurvives() + c.GetUnknown() + c.GetFails() }

func printDetails(a *cli.App, report *berthv1.CapacityReport) {
	for _, f := range report.GetFailures() {
		a.Printf("If %s %s fails: %s restarted elsewhere, %d not restarted, %d preempted.\n",
			f.GetDomain(), ui.OneLine(f.GetName()), ui.Count(f.GetRestarted(), "instance"), f.GetStranded(), f.GetPreempted())
		for _, impact := range f.GetImpacts() {
			a.Printf("\n%s: %s\n", a.Paint(styles[impact.GetVerdict()], failure.Label(impact)), ui.OneLine(failure.Text(impact)))
			if x := impact.GetExplanation(); x != nil {
				a.PrintExplanation(x)
			}
			if remedy := impact.GetRemedy(); remedy != "" {
				a.Printf("  Next: %s\n", ui.OneLine(remedy))
			}
		}
		if more := f.GetMoreImpacts(); more > 0 {
			a.Printf("\n%d more are not listed; select a project with -n.\n", more)
		}
	}
}

func printHeadroom(a *cli.App, room *berthv1.Headroom, copies bool) {
	number := func(n uint32, more bool) string {
		if more {
			return fmt.Sprint("at least ", n)
		}
		return fmt.Sprint(n)
	}
	one, many := "VM", "VMs"
	if copies {
		one, many = "copy", "copies"
	}
	size := ui.OneLine(room.GetSize())
	switch room.GetFits() {
	case 0:
		a.Printf("\nNo room for another %s of %s%s.\n", one, size, limitOf(room.GetLimit()))
		return
	case 1:
		many = one
	}
	a.Printf("\nRoom for %s more %s of %s, or %s while surviving the loss of a host.\n",
		number(room.GetFits(), room.GetFitsMore()), many, size, number(room.GetFitsWithMargin(), room.GetFitsMoreWithMargin()))
	for _, note := range room.GetNotes() {
		a.Printf("%s\n", ui.OneLine(note))
	}
}

// limitOf returns the check that rejects the most nodes, as the end of a sentence.
func limitOf(x *berthv1.Explanation) string {
	if f := cmp.Or(x.GetFailed()...); f != nil {
		return ": " + ui.OneLine(cmp.Or(f.GetDetail(), f.GetCheck()))
	}
	return ""
}
