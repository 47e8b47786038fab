// Package project decides what a project needs from its template and what the cluster can provide. It is
// pure: package api writes the result. See docs/adr/0070-projects.md.
package project

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/security/securitykind"
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/internal/workload/workloadkind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// DefaultTemplate is the template of a project that names none. Without such a resource, the built-in one applies.
const DefaultTemplate = "default"

// The values of ProjectPart.outcome.
const (
	Created   = "created"
	Changed   = "changed"
	Unchanged = "unchanged"
	Skipped   = "skipped"
)

// Cluster is what a plan depends on.
type Cluster struct {
	View *state.View
	// StartsOVN is set if tenant networks are enabled on first use.
	StartsOVN bool
	// CheckBackupTarget returns an error unless a namespace can use a backup target.
	CheckBackupTarget func(namespace, name string) error
}

// Plan holds the writes that complete a project. It only adds: what exists keeps its settings.
type Plan struct {
	// Settings is nil if the namespace needs no change.
	Settings *berthv1.Namespace
	// Sets are in the order of their references.
	Sets  []*berthv1.SetResourceRequest
	Parts []*berthv1.ProjectPart
}

type planner struct {
	Cluster
	Plan
	name     string
	template *berthv1.ProjectTemplate
	defaults *berthv1.WorkloadDefaults
}

// NewPlan returns the plan for a request.
func NewPlan(c Cluster, q *berthv1.CreateProjectRequest) (*Plan, error) {
	stored := c.View.Namespace(q.GetName())
	name := cmp.Or(q.GetTemplate(), stored.GetTemplate(), DefaultTemplate)
	template := c.View.Resource(securitykind.ProjectTemplate.Ref("", name))
	switch {
	case stored != nil && stored.GetTemplate() == "":
		return nil, problem.New(problem.Exists, "name", "namespace %q exists, and was not created as a project", q.GetName()).
			WithRemedy("choose another name, or give it an owner with berth project member add -n %s USER -role owner", q.GetName())
	case stored != nil && stored.GetTemplate() != name:
		return nil, problem.New(problem.Conflict, "template", "project %q was created from the template %q", q.GetName(), stored.GetTemplate()).WithRemedy("omit the template")
	case template == nil && name != DefaultTemplate:
		return nil, problem.New(problem.NotFound, "template", "project_template %.80q not found", name).WithRemedy("list them with berth get project_template")
	}
	p := &planner{Cluster: c, name: q.GetName(), template: securitykind.ProjectTemplate.Spec(template)}
	p.defaults = cmp.Or(workloadkind.DefaultsOf(c.View.Resource, p.name), &berthv1.WorkloadDefaults{})
	before := proto.CloneOf(p.defaults)
	if err := p.settings(stored, q, name); err != nil {
		return nil, err
	}
	p.limits(p.network())
	if p.backup(); !proto.Equal(before, p.defaults) {
		p.set(workloadkind.WorkloadDefaults, workloadkind.WorkloadDefaults.FixedName, p.defaults)
	}
	return &p.Plan, nil
}

func (p *planner) part(name, outcome, format string, args ...any) {
	p.Parts = append(p.Parts, &berthv1.ProjectPart{Name: name, Outcome: outcome, Detail: fmt.Sprintf(format, args...)})
}

func (p *planner) skip(name, detail, remedy string) {
	p.Parts = append(p.Parts, &berthv1.ProjectPart{Name: name, Outcome: Skipped, Detail: detail, Remedy: remedy})
}

func (p *planner) omits(part string) bool { return slices.Contains(p.template.GetOmit(), part) }

// set adds the write of a resource, which fails if that changes meanwhile. It returns the outcome.
func (p *planner) set(kind resource.Definition, name string, spec proto.Message) string {
	stored := p.View.Resource(kind.About().Ref(p.name, name))
	p.Sets = append(p.Sets, &berthv1.SetResourceRequest{
		Kind: kind.About().Name, Namespace: p.name, Name: name, Spec: resource.Encode(spec), Check: true, CheckRevision: stored.GetSpecRevision(),
	})
	if stored == nil {
		return Created
	}
	return Changed
}

func (p *planner) settings(stored *berthv1.Namespace, q *berthv1.CreateProjectRequest, template string) error {
	next, outcome := proto.CloneOf(stored), Unchanged
	if stored == nil {
		declared, err := securitykind.QuotaOf(p.template.GetQuota())
		if err != nil {
			return err
		}
		builtin, _ := securitykind.QuotaOf(securitykind.BuiltinProjectTemplate.GetQuota()) // it is valid
		next, outcome = &berthv1.Namespace{Name: p.name, Template: template, Quota: declared.Completed(builtin)}, Created
	}
	if proto.Size(q.GetQuota()) > 0 {
		next.Quota = q.GetQuota().Completed(next.GetQuota())
	}
	if stored != nil && !proto.Equal(stored.GetQuota(), next.GetQuota()) {
		outcome = Changed
	}
	if next.Description = cmp.Or(q.GetDescription(), next.GetDescription()); !proto.Equal(stored, next) {
		next.Members, p.Settings = nil, next
	}
	p.part("quota", outcome, "%s", describeQuota(next.GetQuota()))
	return nil
}

func describeQuota(q *berthv1.Quota) string {
	var amounts []string
	add := func(n uint64, per float64, unit string) {
		if n > 0 {
			amounts = append(amounts, fmt.Sprintf("%.6g %s", float64(n)/per, unit))
		}
	}
	add(q.GetCpuMilli(), 1000, "CPUs")
	add(q.GetMemoryMib(), 1024, "GiB of memory")
	add(q.GetStorageMib(), 1024, "GiB of volumes")
	add(q.GetDevicesMilli()["gpu"], 1000, "GPU")
	return cmp.Or(strings.Join(amounts, ", "), "no limit on CPUs, memory and volumes")
}

// limits plans the project's limits. isolated is set if its workloads have a network to join.
func (p *planner) limits(isolated bool) {
	stored := securitykind.Limits.Spec(p.View.Resource(securitykind.Limits.Ref("", p.name)))
	limits, detail := proto.CloneOf(cmp.Or(stored, p.template.GetLimits())), "those of the template"
	switch {
	case stored != nil:
		detail = "berth describe limits " + p.name + " shows them"
	case p.View.Resource(securitykind.DefaultLimits.Ref("", securitykind.DefaultLimits.FixedName)) == nil:
		limits, detail = securitykind.CompleteLimits(limits, securitykind.DefaultLimits.Example), "those of the template and the built-in ones"
	case limits == nil:
		limits, detail = &berthv1.Limits{}, "the cluster's default limits" // a copy would hide later changes
	}
	if stored == nil && limits.EnforceDisk == nil {
		limits.EnforceDisk = new(true) // so that a container cannot fill its node's disk
	}
	if isolated && limits.HostNetwork == nil {
		if job := p.jobOnHostNetwork(); job != "" {
			detail += fmt.Sprintf("; operators may still use the nodes' network, because %q uses it", job)
		} else {
			limits.HostNetwork, detail = new(false), detail+`; the network mode "host" is refused`
		}
	}
	outcome := Unchanged
	if !proto.Equal(stored, limits) {
		outcome = p.set(securitykind.Limits, p.name, limits)
	}
	p.part("limits", outcome, "%s", detail)
}

// jobOnHostNetwork returns the name of a job that the limit host_network would refuse, or "".
func (p *planner) jobOnHostNetwork() string {
	for job := range p.View.Jobs(p.name, "") {
		if !job.GetPurge() && slices.ContainsFunc(job.GetGroups(), (*berthv1.Group).UsesHostNetwork) {
			return job.GetName()
		}
	}
	return ""
}

func (p *planner) backup() {
	const effect = ", so VMs and volumes have no scheduled backups"
	outcome := Unchanged
	if p.defaults.GetBackup() == nil {
		policy := cmp.Or(p.template.GetBackup(), securitykind.BuiltinProjectTemplate.GetBackup())
		if p.omits("backup") {
			p.skip("backup", "the template omits it"+effect, "")
			return
		}
		if p.View.Resource(storagekind.BackupTarget.Ref("", policy.GetTarget())) == nil {
			p.skip("backup", fmt.Sprintf("the cluster has no backup_target %q", policy.GetTarget())+effect, "declare the backup_target with berth apply")
			return
		}
		if err := p.CheckBackupTarget(p.name, policy.GetTarget()); err != nil {
			p.skip("backup", problem.From(err).Reason+effect, fmt.Sprintf("correct backup_target %q", policy.GetTarget()))
			return
		}
		p.defaults.Backup, outcome = policy, Created
	}
	b := p.defaults.GetBackup()
	p.part("backup", outcome, "new VMs and volumes to target %q, schedule %q (UTC), keeping %d", b.GetTarget(), b.GetSchedule(), b.GetKeep())
}
