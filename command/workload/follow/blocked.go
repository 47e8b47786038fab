package follow

import (
	"fmt"

	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// FormatUnplaced states how many instances of a group cannot be placed.
func FormatUnplaced(g *berthv1.GroupOutcome) string {
	missing := g.GetWanted() - min(g.GetPlaced(), g.GetWanted())
	if g.GetPlaced() == 0 && g.GetWanted() > 1 {
		return fmt.Sprintf("None of the %d instances of %s can be placed now.", missing, g.GetGroup())
	}
	return fmt.Sprintf("%s of %s cannot be placed now.", ui.Count(missing, "instance"), g.GetGroup())
}

// PrintBlocked prints why a group is blocked and which allocations it preempts.
func PrintBlocked(a *cli.App, g *berthv1.GroupOutcome) {
	if g.GetExplanation() != nil {
		a.Printf("\n")
		a.PrintExplanation(g.GetExplanation())
	}
	printPreemptions(a, g.GetPreemptions())
}

// maxVictims is the number of preempted allocations that are listed.
const maxVictims = 12

func printPreemptions(a *cli.App, list []*berthv1.Preemption) {
	if len(list) == 0 {
		return
	}
	a.Printf("  preempts             %s\n", ui.Count(uint32(len(list)), "allocation"))
	width := 0
	for _, p := range list[:min(len(list), maxVictims)] {
		width = max(width, len(victimName(p)))
	}
	for _, p := range list[:min(len(list), maxVictims)] {
		a.Printf("    %-*s  on %s  priority %d\n", width, victimName(p), cli.NodeLabel(p.GetNode(), p.GetNodeId()), p.GetPriority())
	}
	if more := len(list) - maxVictims; more > 0 {
		a.Printf("    and %d more\n", more)
	}
}

// victimName returns the name of a preempted allocation: "batch.render[3]".
func victimName(p *berthv1.Preemption) string {
	return fmt.Sprintf("%s.%s[%d]", p.GetJob(), p.GetGroup(), p.GetIndex())
}

// PrintWaiting prints an explanation for each group with unplaced instances.
func PrintWaiting(a *cli.App, groups []*berthv1.GroupOutcome) {
	for _, g := range groups {
		if g.GetExplanation() == nil && g.GetPlaced() >= g.GetWanted() {
			continue
		}
		a.Printf("\n%s\n", FormatUnplaced(g))
		PrintBlocked(a, g)
	}
}
