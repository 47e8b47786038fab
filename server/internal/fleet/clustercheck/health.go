package clustercheck

import (
	"cmp"
	"slices"

	"github.com/berthd/berth/internal/fleet/fleetkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
)

// failure is a failed test in a stored report.
type failure struct {
	check  *berthv1.Resource
	row    *berthv1.CheckRow
	result *berthv1.CheckResult
}

// AddProblems reports the failures of each node's latest check.
func AddProblems(r *feature.Report) {
	for _, f := range openFailures(r.View) {
		node := f.result.GetNode()
		r.Add(feature.Problem{
			Kind: "node", Name: node, Check: "cluster-check/" + f.row.GetName(), Summary: `has failed the test "` + f.row.GetTitle() + `"`,
			Cause: f.result.GetCause(), Since: f.check.GetCreateTime().AsTime(), NextStep: f.result.GetRemedy() + "; then run berth cluster check -node " + node,
		})
	}
}

// finishedChecks returns the checks that have a final report, newest first.
func finishedChecks(view *state.View) []*berthv1.Resource {
	all := slices.DeleteFunc(slices.Collect(view.Resources(fleetkind.ClusterCheck.Name, "")), func(r *berthv1.Resource) bool {
		return !isFinished(r) || r.GetDeleteTime() != nil
	})
	slices.SortFunc(all, func(a, b *berthv1.Resource) int { return cmp.Compare(b.GetCreateRevision(), a.GetCreateRevision()) })
	return all
}

// openFailures returns the failures that no later check has a result for.
func openFailures(view *state.View) (open []failure) {
	var (
		later  []*laterCheck
		byName map[string]*berthv1.Node
	)
	for _, r := range finishedChecks(view) {
		for _, f := range failuresOf(r) {
			if byName == nil {
				byName = hostsByName(view)
			}
			n := byName[f.result.GetNode()]
			sameHost := n != nil && n.GetCreateRevision() < r.GetCreateRevision()
			if sameHost && !slices.ContainsFunc(later, func(c *laterCheck) bool { return c.settles(n, f.row.GetName()) }) {
				open = append(open, f)
			}
		}
		if r.GetStatus().GetDetails().GetFields()["rows"] != nil { // otherwise it could not start
			later = append(later, &laterCheck{resource: r})
		}
	}
	return open
}

// laterCheck decodes a report only if an older one has a failure.
type laterCheck struct {
	resource *berthv1.Resource
	spec     *berthv1.ClusterCheck
	// open has the rows and nodes whose test was skipped or could not run.
	open map[[2]string]bool
}

// settles reports whether the check has repeated a node's test, or found that it no longer applies.
func (c *laterCheck) settles(n *berthv1.Node, row string) bool {
	if c.open == nil {
		c.spec, c.open = fleetkind.ClusterCheck.Spec(c.resource), map[[2]string]bool{}
		for _, row := range fleetkind.CheckStatus(c.resource).GetRows() {
			for _, r := range row.GetResults() {
				c.open[[2]string{row.GetName(), r.GetNode()}] = r.GetOutcome() == berthv1.CheckResult_unknown || r.GetOutcome() == berthv1.CheckResult_skipped
			}
		}
	}
	return selects(c.spec, n) && !c.open[[2]string{row, n.GetName()}] && !c.open[[2]string{rowHost.name, n.GetName()}]
}

func failuresOf(r *berthv1.Resource) (all []failure) {
	if r.GetStatus().GetDetails().GetFields()["state"].GetStringValue() != fleetkind.CheckFailed {
		return nil
	}
	for _, row := range fleetkind.CheckStatus(r).GetRows() {
		for _, result := range row.GetResults() {
			if result.GetOutcome() == berthv1.CheckResult_failed {
				all = append(all, failure{r, row, result})
			}
		}
	}
	return all
}
