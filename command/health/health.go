// Package health implements the commands health, notification and silence. Package command adds them to the tree.
package health

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/health/healthkind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// The exit codes of monitoring plugins, as Nagios and Icinga define them.
const exitWarning, exitCritical, exitUnknown = 1, 2, 3

// Command returns `berth health`.
func Command(a *cli.App) *cobra.Command {
	cmd := a.Remote("health", "List the current problems, worst first",
		"Lists each problem with its cause and the next step. It covers all that you may read, unless you pass -namespace. "+
			"The problems of servers, nodes and other parts of the cluster need read access to every namespace.\n\n"+
			"Exit codes: 0 without problems, 1 for warnings, 2 for a critical problem, and 3 if the cluster cannot be asked. Silenced problems do not count.",
		func(ctx context.Context, c *client.Client, _ []string) error {
			resp, err := listProblems(ctx, a, c)
			if err == nil {
				err = a.Show(resp, func() { printProblems(a, resp) })
			}
			switch {
			case err != nil:
				return &cli.ExitStatus{Code: exitUnknown, Err: err}
			case resp.GetCritical() > 0:
				return &cli.ExitStatus{Code: exitCritical}
			case resp.GetWarnings() > 0:
				return &cli.ExitStatus{Code: exitWarning}
			}
			return nil
		})
	return a.WithOutput(cmd)
}

// listProblems asks the leader, or the contacted server if there is none.
func listProblems(ctx context.Context, a *cli.App, c *client.Client) (*berthv1.ListProblemsResponse, error) {
	server, err := c.Status.GetHealth(ctx, &berthv1.GetHealthRequest{})
	if err != nil {
		return nil, err
	}
	// A namespace in the environment or the login must not hide the problems of the cluster.
	q := &berthv1.ListProblemsRequest{Namespace: cmp.Or(a.Flags.Namespace, "*"), Stale: !server.GetHealthy()}
	resp, err := c.Health.ListProblems(ctx, q)
	if !q.GetStale() && problem.Is(err, problem.Unavailable) {
		q.Stale = true
		return c.Health.ListProblems(ctx, q)
	}
	return resp, err
}

// printProblems starts with a summary, because monitoring systems show the first line.
func printProblems(a *cli.App, resp *berthv1.ListProblemsResponse) {
	var counts []string
	if n := resp.GetCritical(); n > 0 {
		counts = append(counts, ui.Count(n, "critical problem"))
	}
	if n := resp.GetWarnings(); n > 0 {
		counts = append(counts, ui.Count(n, "warning"))
	}
	line := cmp.Or(strings.Join(counts, " and "), "No problems")
	if ns := a.Flags.Namespace; ns != "" && ns != "*" {
		line += " in namespace " + ns
	} else if !resp.GetCluster() {
		line += " in your namespaces"
	}
	if n := resp.GetSilenced(); n > 0 {
		line += fmt.Sprintf("; %d silenced", n)
	}
	a.Printf("%s.\n", line)
	const indent = "            "
	for _, p := range resp.GetProblems() {
		word, style, summary := p.GetSeverity(), ui.Warn, ui.OneLine(p.GetSummary())
		if p.GetSince() != nil {
			summary += " (began " + ui.Ago(p.GetSince()) + ")"
		}
		if p.GetSilencedBy() != "" {
			word, style, summary = "silenced", ui.Faint, summary+"; silenced by "+p.GetSilencedBy()
		} else if word == healthkind.Critical {
			style = ui.Bad
		}
		a.Printf("  %s%*s %s\n", a.Paint(style, word), max(0, 9-len(word)), "", summary)
		a.Printf("%sCause: %s\n%sNext:  %s\n", indent, cmp.Or(ui.OneLine(p.GetCause()), "unknown"), indent, ui.OneLine(p.GetNextStep()))
	}
	if more := int(resp.GetCritical()+resp.GetWarnings()+resp.GetSilenced()) - len(resp.GetProblems()); more > 0 {
		a.Printf("%d more are not listed; select a namespace with -n.\n", more)
	}
}
