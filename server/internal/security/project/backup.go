package project

import (
	"cmp"
	"fmt"

	"github.com/berthd/berth/internal/security/securitykind"
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
)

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
