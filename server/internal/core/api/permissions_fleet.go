package api

import "github.com/berthd/berth/server/internal/security/acl"

// fleetRules covers nodes, machines and servers, and their health and history.
var fleetRules = map[string]rule{
	"NodeService/ListNodes":           inCluster(acl.ClusterRead),
	"NodeService/GetNode":             inCluster(acl.ClusterRead),
	"NodeService/GetNodeUsage":        inCluster(acl.ClusterRead),
	"NodeService/SetNodeEligibility":  inCluster(acl.NodeWrite),
	"NodeService/DrainNode":           inCluster(acl.NodeWrite),
	"NodeService/SetNodeTaints":       inCluster(acl.NodeWrite),
	"NodeService/RemoveNode":          inCluster(acl.NodeWrite),
	"NodeService/ClearNodeConditions": inCluster(acl.NodeWrite),
	"NodeService/ListCrashGroups":     inCluster(acl.ClusterRead),

	"UsageService/GetFleetUsage":       inCluster(acl.ClusterRead),
	"UsageService/ListNodeSummaries":   inCluster(acl.ClusterRead),
	"UsageService/GetNodeUsageHistory": inCluster(acl.ClusterRead),
	"UsageService/GetJobUsageHistory":  inNamespace(acl.Read),
	"UsageService/GetAllocStats":       onAlloc(acl.Read),

	"IncidentService/ListIncidents": inCluster(acl.ClusterRead),
	"IncidentService/GetIncident":   inCluster(acl.ClusterRead),
	"IncidentService/CloseIncident": inCluster(acl.NodeWrite),

	"HealthService/ListProblems":     authenticated(), // the handler selects those that the caller may see
	"HealthService/TestNotification": inNamespace(acl.Submit),

	// The handlers select the records that the caller may see.
	"HistoryService/ListHistory":      authenticated(),
	"HistoryService/ListFinishedJobs": authenticated(),
	"HistoryService/GetFinishedJob":   authenticated(),
	"HistoryService/GetUsageReport":   authenticated(),

	"DeviceService/GetDeviceStats":  inCluster(acl.ClusterRead),
	"DeviceService/PartitionDevice": inCluster(acl.NodeWrite),

	"MachineService/ListMachines":      inCluster(acl.ClusterRead),
	"MachineService/GetMachine":        inCluster(acl.ClusterRead),
	"MachineService/GetMachineSensors": inCluster(acl.ClusterRead),
	"MachineService/CheckMachine":      inCluster(acl.ClusterRead),
	"MachineService/GetFencingPolicy":  inCluster(acl.ClusterRead),
	"MachineService/EnrollMachine":     inCluster(acl.Admin),
	"MachineService/DeleteMachine":     inCluster(acl.Admin),
	"MachineService/OperateMachine":    inCluster(acl.NodeWrite),
	"MachineService/PowerMachine":      inCluster(acl.NodeWrite),
	"MachineService/AttachMachine":     inCluster(acl.Admin),
	"MachineService/SetFencingPolicy":  inCluster(acl.ClusterWrite),

	"OperatorService/GetRaft":               inCluster(acl.ClusterRead),
	"OperatorService/GetSchedulerConfig":    inCluster(acl.ClusterRead),
	"OperatorService/PlanRebalance":         everywhere(acl.ClusterRead),
	"OperatorService/CheckUpgrade":          everywhere(acl.ClusterRead),
	"OperatorService/GetDiagnostics":        inCluster(acl.ClusterRead).orServers(), // details need admin
	"OperatorService/SetSchedulerConfig":    inCluster(acl.ClusterWrite),
	"OperatorService/CollectGarbage":        inCluster(acl.ClusterWrite),
	"OperatorService/TransferLeadership":    inCluster(acl.ClusterWrite),
	"OperatorService/RemoveRaftPeer":        inCluster(acl.Admin),
	"OperatorService/SaveSnapshot":          inCluster(acl.Admin).or(acl.Backup),
	"OperatorService/BackUpCluster":         inCluster(acl.Admin).or(acl.Backup),
	"OperatorService/ListClusterBackups":    inCluster(acl.ClusterWrite).or(acl.Backup).unaudited(),
	"OperatorService/ListMissingImageFiles": inCluster(acl.Admin),
	"OperatorService/RestoreImageFile":      inCluster(acl.Admin),
	"OperatorService/RestoreSnapshot":       inCluster(acl.Admin),

	"StatusService/GetHealth":    public(),
	"StatusService/GetVersion":   public(),
	"StatusService/GetMembers":   inCluster(acl.ClusterRead),
	"StatusService/JoinServers":  inCluster(acl.Admin),
	"StatusService/LeaveServer":  inCluster(acl.Admin),
	"StatusService/StreamEvents": listing(acl.Read),
}
