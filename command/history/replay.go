package history

import (
	"cmp"
	"context"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/command/security"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// ReplayHelp describes Replay.
const ReplayHelp = "Plays the cluster's own history through the scheduler, by default the last 30 days. It shows waits, the allocated share of the nodes and cost, " +
	"in total and by project. AS IT WAS is what happened, REPLAYED is the simulation without a change, and WITH THE CHANGE has other nodes, quotas or weights " +
	"for the whole period. The difference between the first two is the simulation's error. A server computes the result, which needs read in every project and " +
	"the capability cluster-read. See docs/operate/replay.md."

// Replay is the part of `berth sim replay` that replays the cluster's history.
type Replay struct {
	request         berthv1.ReplayHistoryRequest
	add             uint32
	like, svg       string
	quotas, weights []string
}

// Register adds the flags.
func (r *Replay) Register(f *pflag.FlagSet) {
	registerPeriod(f, &r.request.Since, &r.request.Until)
	f.Uint32Var(&r.add, "add-nodes", 0, "`number` of nodes to add to the history")
	f.StringVar(&r.like, "like", "", "`node` that the added nodes are copies of")
	f.StringSliceVar(&r.request.RemoveNodes, "remove-nodes", nil, "comma-separated names or IDs of `nodes` to remove from the history")
	f.StringSliceVar(&r.quotas, "quota", nil, "change to a project's current quota as `project:resource=amount`, such as lab:gpu=32; "+
		"without an amount, remove the limit; comma-separated or repeated")
	f.StringSliceVar(&r.weights, "weight", nil, "fair-share weight as `project=number`; comma-separated or repeated")
	f.StringVar(&r.svg, "svg", "", "draw the history's charts to this `file` as SVG; use - for standard output")
}

// Run requests the replay and prints it.
func (r *Replay) Run(ctx context.Context, a *cli.App) error {
	switch {
	case r.add > 0 && r.like == "":
		return problem.New(problem.Invalid, "-add-nodes", "-add-nodes %d requires a node to copy", r.add).WithRemedy("add -like NODE")
	case r.add == 0 && r.like != "":
		return problem.New(problem.Invalid, "-like", "-like %s requires a number of nodes", r.like).WithRemedy("add -add-nodes N")
	case r.svg == "-" && a.Structured():
		return problem.New(problem.Invalid, "-svg", "the chart and JSON cannot both go to standard output").WithRemedy("name a file")
	case r.add > 0:
		r.request.AddNodes = []*berthv1.ReplayHistoryRequest_AddedNodes{{Count: r.add, Like: r.like}}
	}
	c, err := a.API()
	if err != nil {
		return err
	}
	if err := r.addWeights(); err != nil {
		return err
	}
	if err := r.addQuotas(ctx, c); err != nil {
		return err
	}
	result, err := c.History.ReplayHistory(ctx, &r.request)
	if err != nil {
		return err
	}
	defer noteExtent(a, result.GetExtent(), r.request.GetSince(), false)
	defer a.Warn(result.GetWarnings())
	draw := func(w io.Writer) error { return writeReplaySVG(w, result, r.describe()) }
	if r.svg == "-" {
		return draw(a.Out)
	}
	if r.svg != "" {
		if _, err := cli.SaveFile(ctx, r.svg, draw); err != nil {
			return problem.New(problem.Invalid, "-svg", "cannot write %s: %w", r.svg, ui.PathCause(err))
		}
	}
	return a.Show(result, func() { printReplay(a, result, r.describe()) })
}

// project returns the request's change to a project, and adds it if necessary.
func (r *Replay) project(name string) *berthv1.ReplayHistoryRequest_ProjectChange {
	i := slices.IndexFunc(r.request.GetProjects(), func(p *berthv1.ReplayHistoryRequest_ProjectChange) bool { return p.GetNamespace() == name })
	if i < 0 {
		i, r.request.Projects = len(r.request.GetProjects()), append(r.request.Projects, &berthv1.ReplayHistoryRequest_ProjectChange{Namespace: name})
	}
	return r.request.GetProjects()[i]
}

func (r *Replay) addWeights() error {
	for _, text := range r.weights {
		name, number, _ := strings.Cut(text, "=")
		weight, err := strconv.ParseUint(number, 10, 32)
		if err != nil || name == "" {
			return problem.New(problem.Invalid, "-weight", "expected project=number, got %q", text).WithRemedy("for example: lab=2")
		}
		r.project(name).Weight = new(uint32(weight))
	}
	return nil
}

func (r *Replay) addQuotas(ctx context.Context, c *client.Client) error {
	for _, text := range r.quotas {
		name, limit, ok := strings.Cut(text, ":")
		if !ok || name == "" {
			return problem.New(problem.Invalid, "-quota", "expected project:resource=amount, got %q", text).WithRemedy("for example: lab:gpu=32")
		}
		p := r.project(name)
		if p.GetQuota() == nil {
			current, err := c.Namespaces.GetNamespace(ctx, &berthv1.GetNamespaceRequest{Name: name})
			if err != nil {
				return err
			}
			p.Quota = cmp.Or(current.GetQuota(), &berthv1.Quota{})
		}
		if err := security.SetQuota(p.GetQuota(), limit); err != nil {
			return err
		}
	}
	return nil
}

// describe returns the change as one line, which is empty without one.
func (r *Replay) describe() string {
	var parts []string
	if r.add > 0 {
		parts = append(parts, ui.Count(r.add, "more node")+" like "+r.like)
	}
	add := func(what string, items []string) {
		if len(items) > 0 {
			parts = append(parts, what+" "+strings.Join(items, ", "))
		}
	}
	add("without", r.request.GetRemoveNodes())
	add("quota", r.quotas)
	add("weight", r.weights)
	return ui.OneLine(strings.Join(parts, "; "))
}
