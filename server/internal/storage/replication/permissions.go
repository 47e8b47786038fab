package replication

import (
	"github.com/berthd/berth/server/internal/core/permit"
	"github.com/berthd/berth/server/internal/security/acl"
)

var permissions = permit.Rules{
	"ReplicationService/SyncReplication":       permit.InNamespace(acl.Storage).Transfer(),
	"ReplicationService/SwitchoverReplication": permit.InNamespace(acl.Submit | acl.Storage).Transfer(),
	"ReplicationService/FailoverReplication":   permit.InNamespace(acl.Submit | acl.Storage).Transfer(),
	"ReplicationService/DiscardReplication":    permit.InNamespace(acl.Submit | acl.Storage).Transfer(),
	"ReplicationService/RehearseReplication":   permit.InNamespace(acl.Submit | acl.Storage).Transfer(),
}
