package projectpolicy

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/security/securitykind"
	"github.com/berthd/berth/internal/storage/storagekind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// Backup returns the backup policy of the namespace's data that has none of its own. A policy without a schedule
// is an opt-out. If there is no policy, reason explains why.
func (p Policy) Backup() (_ *berthv1.BackupPolicy, reason string) {
	if own := p.Template().GetBackup(); own != nil {
		return own, ""
	}
	if name := p.view.Namespace(p.namespace).GetTemplate(); name != "" {
		return p.TemplateBackup(securitykind.ProjectTemplate.Spec(p.view.Resource(securitykind.ProjectTemplate.Ref("", name))))
	}
	if FirstTarget(p.view, p.namespace) == "" {
		return nil, p.noTarget()
	}
	return nil, "the namespace has no backup policy"
}

// TemplateBackup is like Backup for a project that follows a template, which may be nil.
func (p Policy) TemplateBackup(t *berthv1.ProjectTemplate) (_ *berthv1.BackupPolicy, reason string) {
	if slices.Contains(t.GetOmit(), "backup") {
		return &berthv1.BackupPolicy{Target: storagekind.DefaultTarget}, ""
	}
	if policy := t.GetBackup(); policy != nil {
		if policy.GetSchedule() != "" && !admits(p.view.Resource(storagekind.BackupTarget.Ref("", policy.GetTarget())), p.namespace) {
			return nil, fmt.Sprintf("the project's template names the backup target %q, which does not exist or is closed to the project", policy.GetTarget())
		}
		return policy, ""
	}
	policy := proto.CloneOf(securitykind.BuiltinProjectTemplate.GetBackup())
	if policy.Target = FirstTarget(p.view, p.namespace); policy.GetTarget() == "" {
		return nil, p.noTarget()
	}
	return policy, ""
}

func (p Policy) noTarget() string {
	if FirstTarget(p.view, "") == "" {
		return "the cluster has no backup target"
	}
	return "no backup target is open to the namespace"
}

// FirstTarget returns the backup target "default" if a namespace may use it, or else the oldest that it may use, or "".
// An empty namespace may use every target.
func FirstTarget(view *state.View, namespace string) string {
	return firstTarget(view, func(r *berthv1.Resource) bool { return admits(r, namespace) })
}

// FirstOpenTarget is like FirstTarget among the targets that are not limited to some namespaces.
func FirstOpenTarget(view *state.View) string {
	return firstTarget(view, func(r *berthv1.Resource) bool { return len(storagekind.BackupTarget.Spec(r).GetNamespaces()) == 0 })
}

func firstTarget(view *state.View, eligible func(*berthv1.Resource) bool) string {
	var first *berthv1.Resource
	for r := range view.Resources(storagekind.BackupTarget.Name, "") {
		switch {
		case !eligible(r):
		case r.GetName() == storagekind.DefaultTarget:
			return r.GetName()
		case first == nil || r.GetCreateRevision() < first.GetCreateRevision():
			first = r
		}
	}
	return first.GetName()
}

// admits reports whether a backup target, which may be nil, is open to a namespace.
func admits(target *berthv1.Resource, namespace string) bool {
	allowed := storagekind.BackupTarget.Spec(target).GetNamespaces()
	return target != nil && (namespace == "" || len(allowed) == 0 || slices.Contains(allowed, namespace))
}
