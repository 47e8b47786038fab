package sidecar

import (
	"slices"
	"strings"

	"github.com/berthd/berth/internal/workload/workloadkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func sidecarSources(view *state.View) (sources []Source) {
	for r := range view.Resources(workloadkind.Sidecar.Name, "") {
		sources = append(sources, sidecarSource(r, workloadkind.Sidecar.Spec(r)))
	}
	return sources
}

func sidecarSource(r *berthv1.Resource, spec *berthv1.Sidecar) Source {
	s := Source{Name: r.AsOwner(), Replace: spec.GetReplaceAllocations()}
	if r.GetDeleteTime() != nil {
		s.Tasks = func(*berthv1.Job, *berthv1.Group) Set { return nil }
		return s
	}
	set, status := NewSet(s.Name, spec.GetTasks(), spec.GetMinHealthyTime()), workloadkind.SidecarStatus(r)
	s.Tasks = func(job *berthv1.Job, g *berthv1.Group) Set {
		if selects(spec, job, g) {
			return set
		}
		return nil
	}
	if s.Held = spec.GetPaused() || status.GetFailure() != "" && r.GetStatus().GetObservedGeneration() == r.GetGeneration(); s.Held {
		s.Stable = NewSet(s.Name, status.GetStable(), spec.GetMinHealthyTime())
	}
	return s
}

// selects reports whether a group matches all selectors of a sidecar.
func selects(s *berthv1.Sidecar, job *berthv1.Job, g *berthv1.Group) bool {
	allows := func(list []string, value string) bool {
		return len(list) == 0 || slices.ContainsFunc(list, func(pattern string) bool { return matches(pattern, value) })
	}
	hasMeta := func(key, pattern string) bool {
		value, ok := g.GetMeta()[key]
		if !ok {
			value, ok = job.GetMeta()[key]
		}
		return ok && matches(pattern, value)
	}
	for key, pattern := range s.GetMatchMeta() {
		if !hasMeta(key, pattern) {
			return false
		}
	}
	for key, pattern := range s.GetSkipMeta() {
		if hasMeta(key, pattern) {
			return false
		}
	}
	return allows(s.GetNamespaces(), job.GetNamespace()) && allows(s.GetJobs(), job.GetName()) && allows(s.GetTypes(), job.GetType().String()) && g.MetalTask() == nil &&
		slices.ContainsFunc(g.GetTasks(), func(t *berthv1.Task) bool { return t.GetLifecycle() == nil && allows(s.GetDrivers(), t.GetDriver()) })
}

// matches reports whether text matches a pattern in which only * is special.
func matches(pattern, text string) bool {
	prefix, pattern, wild := strings.Cut(pattern, "*")
	text, ok := strings.CutPrefix(text, prefix)
	if !ok || !wild {
		return ok && text == ""
	}
	for {
		part, rest, more := strings.Cut(pattern, "*")
		if !more {
			return strings.HasSuffix(text, part)
		}
		if _, text, ok = strings.Cut(text, part); !ok {
			return false
		}
		pattern = rest
	}
}
