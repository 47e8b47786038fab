package api

import (
	"github.com/berthd/berth/server/internal/core/permit"
	"github.com/berthd/berth/server/internal/security/acl"
)

// fleetRules covers nodes, their devices and usage, and servers.
var fleetRules = permit.Rules{
	"NodeService/ListNodes":           permit.InCluster(acl.ClusterRead),
	"NodeService/GetNode":             permit.InCluster(acl.ClusterRead),
	"NodeService/GetNodeUsage":        permit.InCluster(acl.ClusterRead),
	"NodeService/SetNodeEligibility":  permit.InCluster(acl.NodeWrite).Idempotent(),
	"NodeService/DrainNode":           permit.InCluster(acl.NodeWrite).Idempotent(), // a repeat only restarts the deadline
	"NodeService/PlanDrain":           permit.InCluster(acl.NodeWrite).Computing(),
	"NodeService/SetNodeTaints":       permit.InCluster(acl.NodeWrite).Idempotent(),
	"NodeService/GetTopology":         permit.Listing(acl.Read).Or(acl.ClusterRead).Computing(),
	"NodeService/SetNodePlaces":       permit.InCluster(acl.NodeWrite).Idempotent(),
	"NodeService/RemoveNode":          permit.InCluster(acl.NodeWrite),
	"NodeService/ClearNodeConditions": permit.InCluster(acl.NodeWrite),
	"NodeService/ListCrashGroups":     permit.InCluster(acl.ClusterRead),

	"UsageService/GetFleetUsage":       permit.InCluster(acl.ClusterRead),
	"UsageService/ListNodeSummaries":   permit.InCluster(acl.ClusterRead),
	"UsageService/GetNodeUsageHistory": permit.InCluster(acl.ClusterRead),
	"UsageService/GetJobUsageHistory":  permit.InNamespace(acl.Read),
	"UsageService/GetAllocStats":       permit.OnAlloc(acl.Read).Local(),

	"DeviceService/GetDeviceStats":  permit.InCluster(acl.ClusterRead).Local(),
	"DeviceService/PartitionDevice": permit.InCluster(acl.NodeWrite).Local(),

	"OperatorService/GetRaft":                 permit.InCluster(acl.ClusterRead),
	"OperatorService/GetSchedulerConfig":      permit.InCluster(acl.ClusterRead),
	"OperatorService/PlanRebalance":           permit.Everywhere(acl.ClusterRead),
	"OperatorService/CheckUpgrade":            permit.Everywhere(acl.ClusterRead),
	"OperatorService/GetDiagnostics":          permit.InCluster(acl.ClusterRead).OrServers().Local(), // details need admin
	"OperatorService/SetSchedulerConfig":      permit.InCluster(acl.ClusterWrite).Idempotent(),
	"OperatorService/CollectGarbage":          permit.InCluster(acl.ClusterWrite),
	"OperatorService/TransferLeadership":      permit.InCluster(acl.ClusterWrite),
	"OperatorService/RemoveRaftPeer":          permit.InCluster(acl.Admin),
	"OperatorService/SaveSnapshot":            permit.InCluster(acl.Admin).Or(acl.Backup),
	"OperatorService/BackUpCluster":           permit.InCluster(acl.Admin).Or(acl.Backup).Transfer(),
	"OperatorService/RevealClusterPassphrase": permit.InCluster(acl.Admin),
	"OperatorService/ListClusterBackups":      permit.InCluster(acl.ClusterWrite).Or(acl.Backup).Unaudited(),
	"OperatorService/ListMissingImageFiles":   permit.InCluster(acl.Admin),
	"OperatorService/RestoreImageFile":        permit.InCluster(acl.Admin),
	"OperatorService/RestoreSnapshot":         permit.InCluster(acl.Admin),

	"StatusService/GetHealth":    permit.Public().Local(),
	"StatusService/GetVersion":   permit.Public().Local(),
	"StatusService/GetMembers":   permit.InCluster(acl.ClusterRead).Local(),
	"StatusService/JoinServers":  permit.InCluster(acl.Admin).Local(),
	"StatusService/LeaveServer":  permit.InCluster(acl.Admin).Local(),
	"StatusService/StreamEvents": permit.Listing(acl.Read).Local().Paced(),
}
