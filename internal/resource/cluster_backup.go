package resource

import (
	"cmp"
	"strconv"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// ClusterBackup is the kind "cluster_backup". Only an admin may write it, because a backup holds the
// server keys.
var ClusterBackup = &Kind[*berthv1.ClusterBackupPolicy]{
	Info: Info{
		Name: "cluster_backup", Description: "Scheduled backups of the cluster's state, keys and images.",
		Scope: Cluster, FixedName: "default", Since: 4, Read: "cluster-read", Write: "admin", Controllers: []string{"cluster-backup"},
		Trusts: []string{"credentials/"},
	},
	Example: &berthv1.ClusterBackupPolicy{Target: "default", Credentials: "default/cluster-backup", Schedule: "0 3 * * *", Keep: 7},
	Validate: func(p *berthv1.ClusterBackupPolicy) error {
		return cmp.Or(matchAll("target", validName, "default", cmp.Or(p.GetTarget(), "default")),
			matchAll("credentials", objectRef, "default/cluster-backup", p.GetCredentials()))
	},
	Refs: func(p *berthv1.ClusterBackupPolicy) []Ref {
		return []Ref{{BackupTarget.Name, cmp.Or(p.GetTarget(), "default")}}
	},
	Variables: func(p *berthv1.ClusterBackupPolicy) []Variable {
		v := variableAt(p.GetCredentials())
		v.Key = "passphrase"
		return []Variable{v}
	},
	Columns: []Column[*berthv1.ClusterBackupPolicy]{
		{"target", (*berthv1.ClusterBackupPolicy).GetTarget},
		{"schedule", (*berthv1.ClusterBackupPolicy).GetSchedule},
		{"keep", func(p *berthv1.ClusterBackupPolicy) string { return strconv.Itoa(int(p.GetKeep())) }},
	},
	Details: []Detail{{"next", "due_time"}},
}

// ClusterBackupOf returns the cluster_backup resource and its status. The resource may be nil.
func ClusterBackupOf(s State) (*berthv1.Resource, *berthv1.ClusterBackupStatus) {
	r := s.Resource(ClusterBackup.Ref("", ClusterBackup.FixedName))
	return r, Details(r, &berthv1.ClusterBackupStatus{})
}
