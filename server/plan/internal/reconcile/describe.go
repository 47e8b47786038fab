package reconcile

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/berthd/berth/problem"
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
	count := r.size(g)
	seen := make([]bool, count)
	var existing, updated, resizable, recreated int
	var reason string
	resizeLabel := "resized in place"
	for _, a := range g.live {
		position, ok := r.position(g, a)
		if a.GetCanary() || !ok || seen[position] {
			continue
		}
		seen[position] = true
		existing++
		switch r.updateOf(g, a) {
		case inPlace:
			updated++
		case resized:
			if err := resize(a); err == nil {
				resizable++
				if changes := r.step(g, a.GetJobVersion()).changes; len(changes) > 0 {
					resizeLabel = "in place (" + strings.Join(changes, ", ") + ")"
				}
				break
			} else if p := (*problem.Error)(nil); errors.As(err, &p) {
				reason = p.Reason
			}
			recreated++
		case replaced:
			if r.compareVersions(g, a.GetJobVersion()) == resized {
				reason = cmp.Or(r.resizeObstacle(g, a), "the node does not fit the new version")
			}
			reason = cmp.Or(reason, r.step(g, a.GetJobVersion()).obstacle)
			recreated++
		case upToDate:
		}
	}
	if reason != "" {
		reason = " (" + reason + ")"
	}
	var parts []string
	for _, part := range []struct {
		n     int
		label string
	}{{updated, "in place"}, {resizable, resizeLabel}, {recreated, "replaced" + reason}, {count - existing, "new"}} {
		if part.n > 0 {
			parts = append(parts, fmt.Sprintf("%d %s", part.n, part.label))
		}
	}
	if resizable+recreated > 0 && g.rollout == nil {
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
		text = ", " + strconv.Itoa(max(1, scheduler.Share(u.GetMaxParallel(), count, 1))) + " at a time"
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
		text += "; " + Plural(n, "canary") + " first, promoted "
		if n > 1 {
			text = strings.Replace(text, "canarys", "canaries", 1)
		}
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
