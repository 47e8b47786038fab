package resource

import berthv1 "github.com/berthd/berth/proto/berth/v1"

// BackupTarget is the kind "backup_target".
var BackupTarget = &Kind[*berthv1.BackupTarget]{
	Info: Info{
		Name: "backup_target", Description: "A place for backups.",
		Scope: Cluster, Since: 3, Read: "cluster-read", Write: "cluster-write",
	},
	Example: &berthv1.BackupTarget{Location: "/mnt/backups", Credentials: "default/backups"},
}
