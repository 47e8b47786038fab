package virtual

import (
	"iter"
	"slices"
	"testing"

	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// volumeOperation changes the cluster and its model alike. It first creates whatever it needs.
type volumeOperation struct {
	name  string
	apply func(*volumeModel, *tenant)
}

// volumeRule lists the operations that exercise an RPC, or explains why it cannot affect a volume's content.
type volumeRule struct {
	ops      []volumeOperation
	harmless string
}

func modelledBy(ops ...volumeOperation) volumeRule { return volumeRule{ops: ops} }

var (
	opWrite          = volumeOperation{"write", func(m *volumeModel, t *tenant) { m.write(m.anyVolume(t)) }}
	opCreate         = volumeOperation{"create", func(m *volumeModel, t *tenant) { m.write(m.createEmpty(t, m.freeName(t), m.anyPool())) }}
	opRecreate       = volumeOperation{"delete and create again", (*volumeModel).recreate}
	opSnapshot       = volumeOperation{"snapshot", func(m *volumeModel, t *tenant) { m.snapshot(m.anyVolume(t), pick(m, snapshotNames)) }}
	opRevert         = volumeOperation{"revert", func(m *volumeModel, t *tenant) { m.revert(m.anySnapshot(t)) }}
	opDeleteSnapshot = volumeOperation{"delete a snapshot", func(m *volumeModel, t *tenant) { m.deleteSnapshot(m.anySnapshot(t)) }}
	opBackUp         = volumeOperation{"back up", (*volumeModel).backUpRepeatedly}
	opReplaceTenant  = volumeOperation{"delete and create the namespace again", (*volumeModel).replaceTenant}
	opRename         = volumeOperation{"rename", (*volumeModel).rename}
	opReschedule     = volumeOperation{"reschedule", (*volumeModel).reschedule}

	noVolumes = volumeRule{harmless: "does not manage volumes, or what they depend on"}
	onlyVMs   = volumeRule{harmless: "starts, stops or controls instances, as the modelled calls of its service do"}
	vmDisks   = volumeRule{harmless: "concerns the disks of TestMarkedDisksSurviveRandomOperations"}
)

// volumeRules has a rule for every public RPC other than a GET, or for its whole service.
var volumeRules = map[string]volumeRule{
	"VolumeService/CreateVolume": modelledBy(opCreate, volumeOperation{"clone", (*volumeModel).clone},
		volumeOperation{"restore a backup", (*volumeModel).restoreByID}, volumeOperation{"restore by name", (*volumeModel).restoreByName}),
	"VolumeService/DeleteVolume":      modelledBy(opRecreate),
	"VolumeService/DeleteVolumeFiles": {harmless: "needs a shared volume or a directory above its quota; see volume_shared_size.txtar"},
	"VolumeService/RenameVolume":      modelledBy(opRename),
	"VolumeService/RestoreVolume":     modelledBy(volumeOperation{"undelete", (*volumeModel).undelete}),
	"VolumeService/UpdateVolume": modelledBy(volumeOperation{"grow", (*volumeModel).grow}, volumeOperation{"move", (*volumeModel).move},
		volumeOperation{"run schedules", (*volumeModel).runSchedules}),
	"VolumeService/FormatPool":           {harmless: "never changes a formatted LUN, and wipes none that should hold volumes; see TestFormatPool"},
	"VolumeService/SnapshotVolume":       modelledBy(opSnapshot),
	"VolumeService/RevertVolume":         modelledBy(opRevert),
	"VolumeService/DeleteVolumeSnapshot": modelledBy(opDeleteSnapshot),
	"VolumeService/BackupVolume":         modelledBy(opBackUp),
	"VolumeService/VerifyVolumeBackup":   modelledBy(volumeOperation{"verify", (*volumeModel).verify}),

	"RecycleService/DeleteRetainedDisk":  modelledBy(volumeOperation{"empty the recycle bin", (*volumeModel).emptyBin}),
	"RecycleService/RestoreRetainedDisk": vmDisks, "RecycleService/StartEmpty": vmDisks,

	"BackupService/AdoptBackups":       modelledBy(volumeOperation{"adopt backups", (*volumeModel).adopt}),
	"BackupService/VerifyBackupTarget": modelledBy(volumeOperation{"verify the target", (*volumeModel).verifyTarget}),
	"BackupService/CancelRestore":      {harmless: "exercised by TestStalledRestore"},
	"BackupService/DeleteBackups":      {harmless: "exercised by TestDeleteBackups"},
	"BackupService/BackupAlloc":        vmDisks, "BackupService/RestoreAlloc": vmDisks, "BackupService/StageBackup": vmDisks,
	"BackupService/VerifyBackup": vmDisks, "BackupService/CaptureImages": vmDisks, "BackupService/RestoreBackupVolumes": vmDisks,

	"HealthService": noVolumes,

	"VMService": {harmless: "exercised by TestVMsMatchTheirModel"},

	"HostDiskService": {harmless: "exercised by TestStorageOnHosts"},

	"TimeShareService": {harmless: "changes only the CPU and memory of instances"},

	"ReplicationService": {harmless: "exercised by TestStorageSecondSite"},

	"NamespaceService/DeleteNamespace": modelledBy(opReplaceTenant),
	"NamespaceService/SetNamespace":    {harmless: "exercised with DeleteNamespace"},

	"JobService/RegisterJob": modelledBy(opWrite, volumeOperation{"run a VM with two disks", (*volumeModel).runWithTwoDisks}),
	"JobService/StopJob":     modelledBy(volumeOperation{"stop", func(m *volumeModel, t *tenant) { m.stop(m.anyVolume(t)) }}),
	"AllocService/StopAlloc": modelledBy(opReschedule, volumeOperation{"force a stop", (*volumeModel).forceStop}),
	"NodeService/RemoveNode": modelledBy(volumeOperation{"remove a node", (*volumeModel).removeNode}),
	"NodeService/DrainNode":  modelledBy(volumeOperation{"drain", (*volumeModel).drainNode}),
	"JobService":             onlyVMs, "AllocService": onlyVMs, "NodeService": onlyVMs,

	"OperatorService/RestoreSnapshot": modelledBy(volumeOperation{"restore a cluster snapshot", (*volumeModel).restoreCluster}),
	"OperatorService/CollectGarbage":  {harmless: "exercised while a node is partitioned"},

	"UserService": noVolumes,
	"AuthService": noVolumes, "ClusterService": noVolumes, "DeploymentService": noVolumes, "DeviceService": noVolumes, "ImageService": noVolumes,
	"PoolPowerService": noVolumes, "HistoryService": noVolumes,
	"IncidentService": noVolumes, "SlurmService": noVolumes, "KeyringService": noVolumes, "MachineService": noVolumes, "MeshService": noVolumes, "OperatorService": noVolumes,
	"PackService": noVolumes, "PeeringService": noVolumes, "ProjectService": noVolumes, "RegistryService": noVolumes, "ReservationService": noVolumes, "ResourceService": noVolumes,
	"CatalogueService": noVolumes, "CapacityService": noVolumes,
	"SchedulerService": noVolumes, "StatusService": noVolumes, "VariableService": noVolumes,
}

// publicMethods iterates over the RPCs in the schema.
func publicMethods() iter.Seq[protoreflect.MethodDescriptor] {
	return func(yield func(protoreflect.MethodDescriptor) bool) {
		for _, file := range berthv1.PublicFiles() {
			for i := range file.Services().Len() {
				for j, methods := 0, file.Services().Get(i).Methods(); j < methods.Len(); j++ {
					if !yield(methods.Get(j)) {
						return
					}
				}
			}
		}
	}
}

// volumeOperations returns the operations of all RPCs in the schema.
func volumeOperations(t *testing.T) (all []volumeOperation) {
	known := map[string]bool{}
	for method := range publicMethods() {
		service := string(method.Parent().Name())
		name := service + "/" + string(method.Name())
		known[name], known[service] = true, true
		route, _ := proto.GetExtension(method.Options(), annotations.E_Http).(*annotations.HttpRule)
		rule := volumeRules[name]
		if route.GetGet() == "" && len(rule.ops) == 0 && rule.harmless+volumeRules[service].harmless == "" {
			t.Errorf("volumeRules does not say what %s does to a volume", name)
		}
		all = append(all, rule.ops...)
	}
	for name := range volumeRules {
		if !known[name] {
			t.Errorf("volumeRules has the unknown call %s", name)
		}
	}
	return all
}

// checkIsolation makes every call on volumes and variables in a tenant's namespace with another's token.
func (m *volumeModel) checkIsolation() {
	m.t.Helper()
	for _, owner := range m.tenants {
		other := pick(m, slices.DeleteFunc(slices.Concat(m.tenants, m.former), func(t *tenant) bool { return t == owner }))
		m.wantDenied(other, owner)
	}
}

func (m *volumeModel) wantDenied(caller, owner *tenant) {
	m.t.Helper()
	ctx := m.as(caller)
	for method := range publicMethods() {
		service, fields := method.Parent(), method.Input().Fields()
		if service.Name() != "VolumeService" && service.Name() != "VariableService" || fields.ByName("namespace") == nil {
			continue
		}
		request := dynamicpb.NewMessage(method.Input())
		for name, value := range map[protoreflect.Name]string{"namespace": owner.namespace, "name": volumeNames[0], "item": snapshotNames[0]} {
			if f := fields.ByName(name); f != nil {
				request.Set(f, protoreflect.ValueOfString(value))
			}
		}
		response := dynamicpb.NewMessage(method.Output())
		err := m.conn().Invoke(ctx, "/"+string(service.FullName())+"/"+string(method.Name()), request, response)
		if code := status.Code(err); code != codes.PermissionDenied && code != codes.Unauthenticated {
			m.t.Errorf("%s in namespace %s admits the token of another tenant, %s: %v %v", method.Name(), owner.namespace, caller.namespace, response, err)
		}
	}
}
