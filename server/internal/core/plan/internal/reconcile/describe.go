package reconcile

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

// Describe returns one human-readable line for each group that the job's newest version changes.
// resize simulates resizing an allocation on its node, and returns why the new size does not fit.
func Describe(in Input, resize func(*berthv1.Group, *berthv1.Alloc) error) (lines []string) {
	r := newReconciler(in)
	r.deploy()
	reverts := r.reverts() && r.Stable() != nil
	for _, spec := range in.Job.GetGroups() {
		g := r.groups[spec.GetName()]
		line := r.describeChanges(g, func(a *berthv1.Alloc) error { return resize(spec, a) })
		if line == "" {
			continue
		}
		if spec.GetUpdate() != nil {
			line += r.describeStrategy(g)
			if reverts && spec.GetUpdate().GetAutoRevert() {
				line += fmt.Sprintf("; reverts to version %d if it fails", r.Stable().GetVersion())
			}
		}
		lines = append(lines, spec.GetName()+": "+line)
	}
	return lines
}

// describeChanges describes how many instances are updated and by which method, or returns "".
// resize resizes an allocation on its node, or returns why the new size does not fit.
func (r *reconciler) describeChanges(g *group, resize func(*berthv1.Alloc) error) string {
	c := r.countChanges(g, resize)
	resizeLabel, replaceLabel := "resized in place", "replaced"
	if len(c.live) > 0 {
		resizeLabel = "in place (" + strings.Join(c.live, ", ") + ")"
	}
	if c.obstacle != "" {
		replaceLabel += " (" + c.obstacle + ")"
	}
	var parts []string
	for _, part := range []struct {
		n     int
		label string
	}{{c.updated, "in place"}, {c.resized, resizeLabel}, {c.replaced, replaceLabel}, {c.added, "new"}, {c.removed, "stopped"}} {
		if part.n > 0 {
			parts = append(parts, fmt.Sprintf("%d %s", part.n, part.label))
		}
	}
	if len(parts) > 0 && g.standby > 0 {
		parts[len(parts)-1] += fmt.Sprintf(" (%d on standby)", g.standby)
	}
	switch {
	case c.resized+c.replaced == 0 || g.rollout != nil:
	case g.spec.GetGang():
		parts = append(parts, "all at the same time")
	case g.spec.GetStateful() != nil && inOrder(g.spec):
		parts = append(parts, "1 at a time")
	default:
		parts = append(parts, "a quarter at a time")
	}
	return strings.Join(parts, ", ")
}

// describeStrategy describes a group's update strategy.
func (r *reconciler) describeStrategy(g *group) (text string) {
	u, count := g.rollout.strategy, r.size(g)
	hasOld := false
	for _, a := range g.live {
		hasOld = hasOld || !r.updatesWithoutDisruption(g, a)
	}
	if hasOld {
		parallel := max(1, min(count, scheduler.Share(u.GetMaxParallel(), count, 1)))
		switch {
		case g.spec.GetStateful() != nil && inOrder(g.spec):
			parallel = 1
		case r.isGang(g):
			parallel = count
		}
		text = ", " + strconv.Itoa(parallel) + " at a time"
		if d := u.GetStagger().AsDuration(); d > 0 {
			text += ", " + formatDuration(d) + " apart"
		}
	}
	switch {
	case u.GetHealth() == "manual":
		text += ", each once it is marked healthy"
	default:
		text += ", each healthy for " + formatDuration(durationOr(u.GetMinHealthyTime(), defaultMinHealthy))
	}
	if n := g.rollout.canaries(); n > 0 {
		text += "; " + formatCanaries(n) + " first" + describeTraffic(u.GetTraffic()) + ", promoted "
		switch d := u.GetPromoteAfter().AsDuration(); {
		case u.GetPromote() != "healthy":
			text += "manually"
		case d > 0:
			text += "when healthy for " + formatDuration(d)
		default:
			text += "when healthy"
		}
	}
	return text
}

// defaultMinHealthy matches the default in the schema.
const defaultMinHealthy = 10 * time.Second

// formatDuration formats a duration as "10 s", "5 min" or "1 h 30 min".
func formatDuration(d time.Duration) string {
	var parts []string
	for _, unit := range []struct {
		size time.Duration
		name string
	}{{time.Hour, "h"}, {time.Minute, "min"}} {
		if n := d / unit.size; n > 0 {
			parts = append(parts, fmt.Sprintf("%d %s", n, unit.name))
			d %= unit.size
		}
	}
	if d > 0 || len(parts) == 0 {
		parts = append(parts, strconv.FormatFloat(d.Seconds(), 'f', -1, 64)+" s")
	}
	return strings.Join(parts, " ")
}

// Plural returns a count with its noun, such as "1 node" or "2 nodes".
func Plural(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}
