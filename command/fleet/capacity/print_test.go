package capacity

import (
	"fmt"
	"strings"
	"testing"

	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/internal/fleet/failure"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func printed(report *berthv1.CapacityReport) string {
	var out strings.Builder
	printReport(cli.New(cli.Streams{Out: &out, Err: &out, In: strings.NewReader(""), Getenv: func(string) string { return "" }}), report)
	return out.String()
}

func failing(domain, name string, summaries ...string) *berthv1.FailureOutcome {
	f := &berthv1.FailureOutcome{Domain: domain, Name: name}
	for _, summary := range summaries {
		f.Impacts = append(f.Impacts, &berthv1.FailureImpact{Verdict: failure.Fails, Summary: summary})
	}
	f.Verdict = failure.Worst(f.GetImpacts())
	return f
}

func TestEqualResultsShareARow(t *testing.T) {
	report := &berthv1.CapacityReport{Failures: []*berthv1.FailureOutcome{failing("rack", "r2", "a", "b", "c", "d"), failing("rack", "r1"), failing("rack", "r3")}}
	for i := range 5 {
		report.Failures = append(report.Failures, failing("host", fmt.Sprint("h", i+1)))
	}
	want := `IF THIS FAILS RESULT rack r2 a b c and 1 more racks r1, r3 everything restarts elsewhere h1, h2, h3 and 2 more everything restarts elsewhere ` +
		`For the reasons and remedies, run: berth capacity -rack r2`
	if got := printed(report); strings.Join(strings.Fields(got), " ") != want {
		t.Errorf("got\n%s", got)
	}
}

func TestALargeReportIsShort(t *testing.T) {
	report := &berthv1.CapacityReport{Hosts: &berthv1.FailureCounts{Fails: 1000, Survives: 1}}
	for i := range 1000 {
		report.Failures = append(report.Failures, failing("host", fmt.Sprint("h", i), fmt.Sprint("vm ", i)))
	}
	report.Failures = append(report.Failures, failing("host", "spare"))
	if got := printed(report); strings.Count(got, "\n") > 20 || !strings.Contains(got, "1000 of 1001 hosts") || !strings.Contains(got, "spare") {
		t.Errorf("got\n%s", got)
	}
}
