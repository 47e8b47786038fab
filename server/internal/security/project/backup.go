package project

import (
	"cmp"

	"github.com/berthd/berth/server/internal/security/projectpolicy"
)

// backup describes the project's backup policy. It writes none, so the project follows its template.
func (p *planner) backup() {
	const effect = ", so VMs and volumes have no scheduled backups"
	policy, reason := p.defaults.GetBackup(), "the project has opted out"
	if policy == nil {
		policy, reason = projectpolicy.Of(p.View, p.name).TemplateBackup(p.template)
	}
	switch {
	case policy == nil:
		p.skip("backup", reason+effect+" until that changes", "")
	case policy.GetSchedule() == "":
		p.skip("backup", cmp.Or(reason, "the template omits it")+effect, "")
	default:
		outcome := Unchanged
		if p.View.Namespace(p.name) == nil {
			outcome = Created
		}
		p.part("backup", outcome, "all VMs and volumes to target %q, schedule %q (UTC), keeping %d", policy.GetTarget(), policy.GetSchedule(), policy.GetKeep())
	}
}
