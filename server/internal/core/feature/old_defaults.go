package feature

import (
	"iter"
	"slices"
	"strings"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/acl"
)

// LiveGroup is a group of a job version that has allocations, or from which new runs start.
type LiveGroup struct {
	// Job is the version, which may be older than the job's current one.
	Job   *berthv1.Job
	Group *berthv1.Group
	view  *state.View
}

// Allocs iterates over the group's allocations that are not terminal. A scheduled or parameterized job has none.
func (g LiveGroup) Allocs() iter.Seq[*state.AllocRow] {
	return func(yield func(*state.AllocRow) bool) {
		for a := range g.view.AllocRowsByJob(g.Job.GetNamespace(), g.Job.GetName()) {
			if !a.Terminal() && a.JobVersion() == g.Job.GetVersion() && a.Group() == g.Group.GetName() && !yield(a) {
				return
			}
		}
	}
}

// ByTenant reports whether the group is in a project, or was submitted by a tenant.
func (g LiveGroup) ByTenant() bool {
	return g.view.Namespace(g.Job.GetNamespace()).GetTemplate() != "" || g.SubmittedByTenant()
}

// SubmittedByTenant reports whether the group's submitter lacks the capability cluster-write. Earlier
// releases did not record that, so it also judges by the author's current rights.
func (g LiveGroup) SubmittedByTenant() bool {
	if g.Job.GetByTenant() {
		return true
	}
	ns := g.view.Namespace(g.Job.GetNamespace())
	kind, id, _ := strings.Cut(g.Job.GetModifiedBy().GetId(), ":")
	if token := g.view.Token(id); kind == "token" && token != nil {
		return acl.ForToken(token, g.view.Policy).Missing(acl.ClusterWrite) != 0
	}
	// The rights of a deleted author, and those that a user has through groups, are unknown here.
	hasTenants := ns.GetDefaultQuota() != nil || len(ns.GetMembers()) > 0
	return kind != "" && hasTenants && acl.ForUser(g.view.User(id), g.view.Policy).Missing(acl.ClusterWrite) != 0
}

// Problem returns a warning about the group's job, or about the resource that owns the job. Problems of
// one object with the same check are listed once.
func (g LiveGroup) Problem(check, summary, cause, nextStep string) Problem {
	p := Problem{Kind: "job", Namespace: g.Job.GetNamespace(), Name: g.Job.GetName(), Check: check, Summary: summary, Cause: cause, NextStep: nextStep}
	if kind, name, owned := strings.Cut(g.Job.GetOwner(), "/"); owned {
		p.Kind, p.Name = kind, name
	}
	return p
}

// LiveGroups returns the live groups of all jobs. The sources of a report share the result.
func (r *Report) LiveGroups() []LiveGroup {
	if r.live != nil {
		return r.live
	}
	r.live = []LiveGroup{}
	for job := range r.View.Jobs("", "") {
		if job.IsParent() && !job.GetStopped() {
			for _, g := range job.GetGroups() {
				r.live = append(r.live, LiveGroup{job, g, r.View})
			}
		}
		first := len(r.live)
		for a := range r.View.AllocRowsByJob(job.GetNamespace(), job.GetName()) {
			listed := func(g LiveGroup) bool { return g.Job.GetVersion() == a.JobVersion() && g.Group.GetName() == a.Group() }
			if a.Terminal() || slices.ContainsFunc(r.live[first:], listed) {
				continue
			}
			version := r.View.JobVersion(job.GetNamespace(), job.GetName(), a.JobVersion())
			if g := version.GroupNamed(a.Group()); g != nil {
				r.live = append(r.live, LiveGroup{version, g, r.View})
			}
		}
	}
	return r.live
}
