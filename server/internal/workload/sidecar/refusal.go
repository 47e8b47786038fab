package sidecar

import (
	"context"
	"slices"
	"strings"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// maxProbes is the number of jobs per namespace that Rollout.probe submits to admission.
const maxProbes = 3

// causesOf returns the individual problems of an error.
func causesOf(err error) []*problem.Error {
	if p := problem.From(err); p != nil && len(p.Causes) == 0 {
		return []*problem.Error{p}
	} else if p != nil {
		return p.Causes
	}
	return nil
}

// sourceOf returns the source of the injected task that a problem concerns, or "".
func sourceOf(job *berthv1.Job, p *problem.Error) string {
	for _, g := range job.GetGroups() {
		for _, t := range g.GetTasks() {
			if strings.Contains(p.Field, "groups["+g.GetName()+"].tasks["+t.GetName()+"]") {
				return t.GetInjected().GetSource()
			}
		}
	}
	return ""
}

// Refused returns the sources whose tasks caused admission to refuse a job, except transiently.
func Refused(job *berthv1.Job, err error) (sources []string) {
	for _, p := range causesOf(err) {
		if source := sourceOf(job, p); source != "" && p.Kind != problem.Unavailable {
			sources = append(sources, source)
		}
	}
	return sources
}

// Attribute names the source in each problem that concerns an injected task, because the job's
// author has not written that task.
func Attribute(job *berthv1.Job, err error) error {
	causes, changed := slices.Clone(causesOf(err)), false
	for i, p := range causes {
		source := sourceOf(job, p)
		if source == "" {
			continue
		}
		named := *p
		named.Reason += " (" + source + " injects this task)"
		if named.Remedy != "" {
			named.Remedy += ", or "
		}
		named.Remedy += "ask an operator to change " + source
		causes[i], changed = &named, true
	}
	if !changed {
		return err
	}
	p := problem.From(err)
	return problem.Join(p.Kind, p.Reason, causes)
}

// probe submits the source's tasks to admission with jobs that do not have them, and stores nothing.
// It returns the first refusal if admission refuses the tasks themselves for all of those jobs.
func (r *Rollout) probe(ctx context.Context, all []*Progress) (first *Progress, transient bool) {
	probes := map[string]int{}
	for _, p := range all {
		if probes[p.Job.GetNamespace()]++; probes[p.Job.GetNamespace()] > maxProbes {
			continue
		}
		job, err := r.Update(p.Job)
		if err != nil {
			continue // the tasks conflict with this job only
		}
		if err = r.Writer.CheckInjected(ctx, job, r.Source); err == nil {
			return nil, false
		}
		for _, cause := range causesOf(err) {
			if sourceOf(job, cause) != r.Name {
				continue
			}
			refusal := &Progress{Job: p.Job, Reason: cause.Reason}
			if cause.Kind == problem.Unavailable {
				return refusal, true
			}
			if first == nil {
				first = refusal
			}
		}
	}
	return first, false
}
