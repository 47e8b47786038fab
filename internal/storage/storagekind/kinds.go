// Package storagekind declares the kinds of the feature storage:
// storage pools, Ceph, buckets, backup targets and replication, and the rules for volume specs.
package storagekind

import "github.com/berthd/berth/internal/core/resource"

// Kinds returns the feature's kinds, for package kinds to register.
func Kinds() []resource.Definition {
	return []resource.Definition{
		BackupTarget,
		Bucket,
		Ceph,
		ClusterBackup,
		PoolMirror,
		Replication,
		StoragePool,
	}
}
