package resource

import berthv1 "github.com/berthd/berth/proto/berth/v1"

// StoragePool is the kind "storage_pool".
var StoragePool = &Kind[*berthv1.StoragePool]{
	Info: Info{
		Name: "storage_pool", Description: "Storage in which volumes are created.",
		Scope: Cluster, Since: 3, Read: "cluster-read", Write: "cluster-write", Controllers: []string{"storage_pool"},
	},
	Example: &berthv1.StoragePool{Rbd: &berthv1.RBDPool{Monitors: []string{"192.0.2.11"}}, Credentials: "default/ceph"},
}
