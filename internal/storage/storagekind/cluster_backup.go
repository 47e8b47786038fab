package storagekind

import (
	"cmp"
	"strconv"

	"github.com/berthd/berth/internal/core/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// ClusterPassphrase is the variable in the namespace "default" with the passphrase of the cluster backups.
// An admin sets it. As with a generated variable, no user, task or agent can read it.
const ClusterPassphrase = "@cluster-backup"

// ClusterBackup is the kind "cluster_backup". Only an admin may write it, because a backup holds the
// server keys.
var ClusterBackup = &resource.Kind[*berthv1.ClusterBackupPolicy]{
	Info: resource.Info{
		Name: "cluster_backup", Description: "Scheduled backups of the cluster's state, keys and images.",
		Scope: resource.Cluster, FixedName: "default", Since: 4, Read: "cluster-read", Write: "admin", Controllers: []string{"cluster-backup"},
		Trusts: []string{"credentials/"},
		Health: func(r *berthv1.Resource) resource.Health { return resource.Health{Summary: ClusterBackupWarning(r)} },
	},
	Example: &berthv1.ClusterBackupPolicy{Target: "default", Schedule: "0 3 * * *", Keep: 7},
	Validate: func(p *berthv1.ClusterBackupPolicy) error {
		return cmp.Or(resource.MatchAll("target", resource.ValidName, "default", cmp.Or(p.GetTarget(), "default")),
			resource.MatchAll("credentials", resource.ObjectRef, "default/cluster-backup", cmp.Or(p.GetCredentials(), "default/none")))
	},
	Refs: func(p *berthv1.ClusterBackupPolicy) []resource.Ref {
		return []resource.Ref{{Kind: BackupTarget.Name, Name: cmp.Or(p.GetTarget(), "default")}}
	},
	Variables: func(p *berthv1.ClusterBackupPolicy) []resource.Variable {
		v := resource.VariableAt(PassphraseOf(p))
		v.Key = "passphrase"
		return []resource.Variable{v}
	},
	Columns: []resource.Column[*berthv1.ClusterBackupPolicy]{
		{Title: "target", Value: (*berthv1.ClusterBackupPolicy).GetTarget},
		{Title: "schedule", Value: (*berthv1.ClusterBackupPolicy).GetSchedule},
		{Title: "keep", Value: func(p *berthv1.ClusterBackupPolicy) string { return strconv.Itoa(int(p.GetKeep())) }},
	},
	Details: []resource.Detail{{Title: "next", Field: "due_time"}},
}

// ClusterBackupOf returns the cluster_backup resource and its status. The resource may be nil.
func ClusterBackupOf(s resource.State) (*berthv1.Resource, *berthv1.ClusterBackupStatus) {
	r := s.Resource(ClusterBackup.Ref("", ClusterBackup.FixedName))
	return r, resource.Details(r, &berthv1.ClusterBackupStatus{})
}

// PassphraseOf returns the variable with a policy's passphrase, as "NAMESPACE/NAME".
func PassphraseOf(p *berthv1.ClusterBackupPolicy) string {
	return cmp.Or(p.GetCredentials(), "default/"+ClusterPassphrase)
}

// ClusterBackupWarning returns a warning if a cluster_backup, which may be nil, has a readable passphrase.
func ClusterBackupWarning(r *berthv1.Resource) string {
	if r.GetSpec().GetFields()["credentials"].GetStringValue() == "" {
		return ""
	}
	return "the cluster backup is unsafe: operators and jobs can read its passphrase, and with it all secrets; omit credentials, and use the variable " + ClusterPassphrase
}
