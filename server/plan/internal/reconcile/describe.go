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
		line := r.changesOf(g, func(a *berthv1.Alloc) error { return resize(spec, a) })
		if line == "" {
			continue
		}
		if spec.GetUpdate() != nil {
			line += r.rules(g)
			if reverts && spec.GetUpdate().GetAutoRevert() {
				line += fmt.Sprintf("; reverts to version %d if it fails", r.Stable().GetVersion())
			}
		}
		lines = append(lines, spec.GetName()+": "+line)
	}
	return lines
}

// changesOf describes how many instances are updated and by which method, or returns "". resize
// resizes an allocation on its node, or returns why the new size does not fit.
func (r *reconciler) changesOf(g *group, resize func(*berthv1.Alloc) error) string {
	count := r.size(g)
	have := make([]bool, count)
	var there, stay, other, recreated int
	var why string
	how := "resized in place"
	for _, a := range g.live {
		position, has := r.position(g, a)
		if a.GetCanary() || !has || have[position] {
			continue
		}
		have[position] = true
		there++
		switch r.updateOf(g, a) {
		case inPlace:
			stay++
		case resized:
			if err := resize(a); err == nil {
				other++
				if changes := r.step(g, a.GetJobVersion()).changes; len(changes) > 0 {
					how = "in place (" + strings.Join(changes, ", ") + ")"
				}
				break
			} else if p := (*problem.Error)(nil); errors.As(err, &p) {
				why = p.Reason
			}
			recreated++
		case replaced:
			if r.between(g, a.GetJobVersion()) == resized {
				why = cmp.Or(r.resizeObstacle(g, a), "the node does not fit the new version")
			}
			why = cmp.Or(why, r.step(g, a.GetJobVersion()).obstacle)
			recreated++
		case upToDate:
		}
	}
	if why != "" {
		why = " (" + why + ")"
	}
	var words []string
	for _, part := range []struct {
		n    int
		what string
	}{{stay, "in place"}, {other, how}, {recreated, "replaced" + why}, {count - there, "new"}} {
		if part.n > 0 {
			words = append(words, fmt.Sprintf("%d %s", part.n, part.what))
		}
	}
	if other+recreated > 0 && g.rollout == nil {
		words = append(words, "a quarter at a time")
	}
	return strings.Join(words, ", ")
}

// rules describes a group's update strategy.
func (r *reconciler) rules(g *group) (words string) {
	u, count := g.rollout.strategy, r.size(g)
	old := false
	for _, a := range g.live {
		old = old || !r.stays(g, a)
	}
	if old {
		words = ", " + strconv.Itoa(max(1, scheduler.Share(u.GetMaxParallel(), count, 1))) + " at a time"
		if d := u.GetStagger().AsDuration(); d > 0 {
			words += ", " + formatDuration(d) + " apart"
		}
	}
	switch {
	case u.GetHealth() == "manual":
		words += ", each once it is marked healthy"
	default:
		words += ", each healthy for " + formatDuration(durationOr(u.GetMinHealthyTime(), defaultMinHealthy))
	}
	if n := g.rollout.canaries(); n > 0 {
		words += "; " + Plural(n, "canary") + " first, promoted "
		if n > 1 {
			words = strings.Replace(words, "canarys", "canaries", 1)
		}
		switch d := u.GetPromoteAfter().AsDuration(); {
		case u.GetPromote() != "healthy":
			words += "manually"
		case d > 0:
			words += "when healthy for " + formatDuration(d)
		default:
			words += "when healthy"
		}
	}
	return words
}

// defaultMinHealthy matches the default in the schema.
const defaultMinHealthy = 10 * time.Second

// formatDuration formats a duration as "10 s", "5 min" or "1 h 30 min".
func formatDuration(d time.Duration) string {
	var words []string
	for _, unit := range []struct {
		of   time.Duration
		name string
	}{{time.Hour, "h"}, {time.Minute, "min"}} {
		if n := d / unit.of; n > 0 {
			words = append(words, fmt.Sprintf("%d %s", n, unit.name))
			d %= unit.of
		}
	}
	if d > 0 || len(words) == 0 {
		words = append(words, strconv.FormatFloat(d.Seconds(), 'f', -1, 64)+" s")
	}
	return strings.Join(words, " ")
}

// Plural returns a count with its noun, such as "1 node" or "2 nodes".
func Plural(n int, what string) string {
	if n == 1 {
		return "1 " + what
	}
	return fmt.Sprintf("%d %ss", n, what)
}
