package backup

import (
	"cmp"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/storage/backuprules"
)

// inheritedLevel is the feature level of the agents that know BackupOrder.inherited.
const inheritedLevel = 5

// policyOf returns the policy of an allocation's VMs, under the current version of its job.
func (s backupService) policyOf(alloc *berthv1.Alloc) backuprules.Effective {
	view := s.a.Store.View()
	job := view.Job(alloc.GetNamespace(), alloc.GetJob())
	return backuprules.In(view).Group(job, job.GroupNamed(alloc.GetGroup()))
}

// groupOf returns an allocation's group in the current version of its job, or nil. Its backup block is the policy
// that applies.
func (s backupService) groupOf(alloc *berthv1.Alloc) *berthv1.Group {
	g := proto.CloneOf(s.a.Store.View().Job(alloc.GetNamespace(), alloc.GetJob()).GroupNamed(alloc.GetGroup()))
	if g != nil {
		g.Backup = s.policyOf(alloc).Policy
	}
	return g
}

// setRetention applies a policy to the order of a backup at its target, unless the request specifies what to keep.
func setRetention(o *berthv1.BackupOrder, e backuprules.Effective, node *berthv1.Node) {
	inherited := e.Inherited && o.GetRequest().GetKeep() == 0
	if inherited && !e.Scheduled() {
		return // the backup is not marked, so that a later policy spares it
	}
	if o.Inherited = inherited; inherited && node.AgentFeatureLevel() < inheritedLevel {
		return // an older agent would also delete the backups from before the policy
	}
	o.Request.Keep, o.Policy = cmp.Or(o.GetRequest().GetKeep(), e.Policy.GetKeep()), e.Policy
}
