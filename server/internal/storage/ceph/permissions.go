package ceph

import (
	"github.com/berthd/berth/server/internal/core/permit"
	"github.com/berthd/berth/server/internal/security/acl"
)

var permissions = permit.Rules{
	"HostDiskService/ListHostDisks": permit.InCluster(acl.ClusterWrite), // it opens every disk exclusively
	"HostDiskService/WipeHostDisk":  permit.InCluster(acl.ClusterWrite),

	"CephService/GetCephStatus": permit.InCluster(acl.ClusterRead),
}
