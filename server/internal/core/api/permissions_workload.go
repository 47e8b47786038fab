package api

import (
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/security/acl"
)

// workloadRules covers jobs, their allocations, packs and scheduling.
var workloadRules = map[string]rule{
	"JobService/ListJobs":          listing(acl.Read),
	"JobService/GetJob":            inNamespace(acl.Read),
	"JobService/ExplainJob":        inNamespace(acl.Read),
	"JobService/GetJobHistory":     inNamespace(acl.Read),
	"JobService/GetJobStatus":      inNamespace(acl.Read),
	"JobService/ListScalingEvents": inNamespace(acl.Read),
	"JobService/ParseJob":          authenticated(),
	"JobService/ValidateJob":       authenticated(),
	"JobService/PlanJob":           inNamespace(acl.Submit).unaudited(),
	"JobService/RegisterJob":       inNamespace(acl.Submit),
	"JobService/RevertJob":         inNamespace(acl.Submit),
	"JobService/StopJob":           inNamespace(acl.Submit),
	"JobService/ScaleJob":          inNamespace(acl.Lifecycle),
	"JobService/DispatchJob":       inNamespace(acl.Lifecycle),
	"JobService/ForceSchedule":     inNamespace(acl.Lifecycle),
	"JobService/EvaluateJob":       inNamespace(acl.Lifecycle),

	"AllocService/ListAllocs":          listing(acl.Read),
	"AllocService/GetAlloc":            onAlloc(acl.Read),
	"AllocService/GetDiskUsage":        onAlloc(acl.Read),
	"AllocService/ListAllocSnapshots":  onAlloc(acl.Read),
	"AllocService/Logs":                onAlloc(acl.Logs),
	"AllocService/StopAlloc":           drivingAlloc(acl.Lifecycle),
	"AllocService/MigrateAlloc":        drivingAlloc(acl.Lifecycle),
	"AllocService/PowerAlloc":          onAlloc(acl.Lifecycle),
	"AllocService/SetAllocHealth":      onAlloc(acl.Lifecycle),
	"AllocService/RestartAlloc":        drivingAlloc(acl.Lifecycle),
	"AllocService/SignalAlloc":         drivingAlloc(acl.Lifecycle),
	"AllocService/ControlAlloc":        drivingAlloc(acl.Lifecycle),
	"AllocService/SnapshotAlloc":       onAlloc(acl.Storage),
	"AllocService/RevertAlloc":         onAlloc(acl.Storage),
	"AllocService/DeleteAllocSnapshot": onAlloc(acl.Storage),
	"AllocService/ListFiles":           insideAlloc(acl.Files, acl.SecretRead),
	"AllocService/StatFile":            insideAlloc(acl.Files, acl.SecretRead),
	"AllocService/ReadFile":            insideAlloc(acl.Files, acl.SecretRead),
	"AllocService/Exec":                insideAlloc(acl.Exec, acl.Sensitive),
	"AllocService/Attach":              insideAlloc(acl.Console, acl.Sensitive),
	"AllocService/Tunnel":              insideAlloc(acl.Exec, acl.Sensitive),
	"AllocService/SetGuestLogin":       insideAlloc(acl.Exec, acl.Sensitive),
	"AllocService/ScreenshotAlloc":     onAlloc(acl.Console),

	"EvaluationService/ListEvaluations": listing(acl.Read),
	"EvaluationService/GetQueue":        listing(acl.Read),
	"EvaluationService/GetEvaluation":   onObject(acl.Read, rpc.Evaluations),

	"DeploymentService/ListDeployments":  listing(acl.Read),
	"DeploymentService/GetDeployment":    onObject(acl.Read, deployments),
	"DeploymentService/ChangeDeployment": onObject(acl.Lifecycle, deployments),

	"VariableService/ListVariables":  listing(acl.SecretRead),
	"VariableService/GetVariable":    inNamespace(acl.SecretRead),
	"VariableService/SetVariable":    inNamespace(acl.SecretWrite),
	"VariableService/DeleteVariable": inNamespace(acl.SecretWrite),

	"VMService/ListVMs":      listing(acl.Read),
	"VMService/GetVM":        inNamespace(acl.Read),
	"VMService/EditVM":       inNamespace(acl.Submit),
	"VMService/CloneVM":      inNamespace(acl.Submit | acl.Storage),
	"VMService/RestoreVM":    restoringVM(),
	"VMService/ListVMSizes":  forTenants(),
	"VMService/ImportVM":     inNamespace(acl.Submit | acl.Storage),
	"VMService/UploadVMDisk": inNamespace(acl.Submit | acl.Storage),

	"ResourceService/ListKinds":       authenticated(),
	"ResourceService/ListResources":   onResource(false),
	"ResourceService/GetResource":     onResource(false),
	"ResourceService/SetResource":     onResource(true),
	"ResourceService/DeleteResource":  onResource(true),
	"ResourceService/PlanResources":   onEachResource().unaudited(),
	"ResourceService/ChangeResources": onEachResource(),
	"ResourceService/ConvertResource": authenticated(),
	"ResourceService/Search":          authenticated(), // the handler selects the objects that the caller may see

	// The calls that these make for the caller are authorized again.
	"CatalogueService/PublishPack":  inNamespace(acl.Submit), // and cluster-write for all projects
	"CatalogueService/WithdrawPack": inNamespace(acl.Submit),

	"PackService/ListCatalogue": authenticated(),
	"PackService/InspectPack":   inCluster(acl.Submit).unaudited(),
	"PackService/ListPacks":     listing(acl.Read),
	"PackService/GetPack":       inNamespace(acl.Read),
	"PackService/ChangePack":    inNamespace(acl.Submit),
	"PackService/RunPackAction": inNamespace(acl.Read).audited(),

	// The handlers select the jobs that the caller may read or control.
	"SlurmService/SubmitSlurmJob":      inNamespace(acl.Submit).orSlurmJob(),
	"SlurmService/ListSlurmJobs":       inCluster(acl.Read).orSlurmJob(),
	"SlurmService/ControlSlurmJob":     inCluster(acl.Submit).orSlurmJob(),
	"SlurmService/ListSlurmPartitions": forTenants().orSlurmJob(),

	"ReservationService/ListReservations":  inCluster(acl.ClusterRead),
	"ReservationService/GetReservation":    inCluster(acl.ClusterRead),
	"ReservationService/CreateReservation": inCluster(acl.ClusterWrite),
	"ReservationService/DeleteReservation": inCluster(acl.ClusterWrite),

	"SchedulerService/ListSchedulers":      inCluster(acl.ClusterRead),
	"SchedulerService/RegisterScheduler":   inCluster(acl.Schedule),
	"SchedulerService/DeregisterScheduler": inCluster(acl.Schedule),
	"SchedulerService/SubmitPlan":          inCluster(acl.Schedule),
	"SchedulerService/ReleaseEvaluation":   inCluster(acl.Schedule),
	"SchedulerService/RenewLease":          inCluster(acl.Schedule).unaudited(),
	"SchedulerService/ClaimEvaluations":    inCluster(acl.Schedule).unaudited(),
	"SchedulerService/ReadSnapshot":        everywhere(acl.ClusterRead),
	"SchedulerService/StreamChanges":       everywhere(acl.ClusterRead),
}
