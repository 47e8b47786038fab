package replication

import (
	"github.com/berthd/berth/server/internal/core/permit"
	"github.com/berthd/berth/server/internal/security/acl"
)

var permissions = permit.Rules{
	"ReplicationService/SyncReplication":       permit.InNamespace(acl.Storage),
	"ReplicationService/SwitchoverReplication": permit.InNamespace(acl.Submit | acl.Storage),
	"ReplicationService/FailoverReplication":   permit.InNamespace(acl.Submit | acl.Storage),
	"ReplicationService/DiscardReplication":    permit.InNamespace(acl.Submit | acl.Storage),
	"ReplicationService/RehearseReplication":   permit.InNamespace(acl.Submit | acl.Storage),
}
