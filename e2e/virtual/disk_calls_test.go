package virtual

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/storage/persist"
	"github.com/berthd/berth/internal/storage/storagekind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// diskOperation leaves the VM running with its data and its identity.
type diskOperation struct {
	name  string
	apply func(*markedVM)
}

// callRule lists the operations that exercise an RPC, or explains why it cannot affect a VM's disks.
type callRule struct {
	ops      []func(*markedVM)
	harmless string
}

func exercisedBy(ops ...func(*markedVM)) callRule { return callRule{ops: ops} }

// ofVM returns an operation that skips instances without a VM.
func ofVM(op func(*markedVM)) func(*markedVM) {
	return func(v *markedVM) {
		if !v.files {
			op(v)
		}
	}
}

// callRules has a rule for every public RPC other than a GET, or for its whole service.
var callRules = map[string]callRule{
	"JobService/RegisterJob":   exercisedBy((*markedVM).update, ofVM((*markedVM).newImage), (*markedVM).keepOld, ofVM((*markedVM).renameTask), ofVM((*markedVM).loosen)),
	"JobService/StopJob":       exercisedBy(func(v *markedVM) { v.stop(false); v.run() }, (*markedVM).purge),
	"JobService/ScaleJob":      exercisedBy((*markedVM).scale),
	"JobService/RevertJob":     exercisedBy((*markedVM).revertJob),
	"JobService/EvaluateJob":   exercisedBy((*markedVM).evaluate),
	"JobService/PlanJob":       {harmless: "changes nothing"},
	"JobService/ValidateJob":   {harmless: "changes nothing"},
	"JobService/ParseJob":      {harmless: "changes nothing"},
	"JobService/DispatchJob":   {harmless: "creates a new job"},
	"JobService/ForceSchedule": {harmless: "creates a new job"},

	"AllocService/StopAlloc":           exercisedBy((*markedVM).reschedule),
	"AllocService/MigrateAlloc":        exercisedBy(ofVM((*markedVM).migrateVM)),
	"AllocService/RestartAlloc":        exercisedBy((*markedVM).restartVM),
	"AllocService/PowerAlloc":          exercisedBy(ofVM((*markedVM).powerCycle)),
	"AllocService/ControlAlloc":        exercisedBy(ofVM((*markedVM).control)),
	"AllocService/RevertAlloc":         exercisedBy(ofVM((*markedVM).snapshots)),
	"AllocService/SnapshotAlloc":       {harmless: "exercised with RevertAlloc"},
	"AllocService/DeleteAllocSnapshot": {harmless: "exercised with RevertAlloc"},
	"AllocService/SetAllocHealth":      {harmless: "only advances or fails a deployment"},
	"AllocService/SignalAlloc":         {harmless: "VMs take no signals"},
	"AllocService/Exec":                {harmless: "acts inside the guest"},
	"AllocService/Attach":              {harmless: "acts inside the guest"},
	"AllocService/Tunnel":              {harmless: "acts inside the guest"},
	"AllocService/SetGuestLogin":       {harmless: "acts inside the guest"},

	"NodeService/DrainNode":          exercisedBy((*markedVM).drainHost),
	"NodeService/RemoveNode":         exercisedBy((*markedVM).removeHost),
	"NodeService/SetNodeEligibility": {harmless: "affects only new placements"},
	"NodeService/SetNodePlaces":      {harmless: "affects only new placements"},
	"NodeService/SetNodeTaints":      {harmless: "moves an instance as a drain does"},

	"VMService/EditVM":    {harmless: "submits a job version, as RegisterJob does; see also TestVMsMatchTheirModel"},
	"VMService/CloneVM":   {harmless: "only reads the disks, and creates a new VM"},
	"VMService/RestoreVM": {harmless: "refuses the name of an existing VM or job"},

	"CatalogueService/PublishPack":  {harmless: "changes only the catalogue"},
	"CatalogueService/WithdrawPack": {harmless: "changes only the catalogue"},
	"VMService/ImportVM":            {harmless: "creates a new VM, and refuses the name of an existing VM or job"},
	"VMService/UploadVMDisk":        {harmless: "writes only a volume that has never had content"},

	"PackService/ChangePack":    {harmless: "acts only through other calls"},
	"PackService/InspectPack":   {harmless: "reads only its request"},
	"PackService/RunPackAction": {harmless: "acts only through other calls"},

	"HistoryService/ReplayHistory":    {harmless: "changes nothing"},
	"PoolPowerService/WakeNode":       {harmless: "only powers on a host"},
	"IncidentService/CloseIncident":   {harmless: "only cancels a drain"},
	"NodeService/ClearNodeConditions": {harmless: "affects only new placements"},

	"HostDiskService/WipeHostDisk": {harmless: "refuses a disk that is in use or part of the Ceph cluster; see TestStorageOnHosts"},

	"HealthService": otherObjects,

	"CapacityService": {harmless: "only simulates"},

	"SlurmService": {harmless: "concerns only exec and container tasks"},

	"TimeShareService": {harmless: "changes only the CPU and memory of instances"},

	"ReplicationService": {harmless: "needs a second site; see TestStorageSecondSite"},

	"PeeringService/CreatePeeringToken": {harmless: "affects no allocation"},
	"PeeringService/JoinPeering":        {harmless: "affects no allocation"},

	"BackupService/RestoreAlloc":  exercisedBy(ofVM((*markedVM).restoreInPlace)),
	"BackupService/StageBackup":   exercisedBy(ofVM(func(v *markedVM) { v.restoreAsJob(false) }), ofVM(func(v *markedVM) { v.restoreAsJob(true) })),
	"BackupService/BackupAlloc":   {harmless: "exercised with RestoreAlloc"},
	"BackupService/VerifyBackup":  {harmless: "changes nothing"},
	"BackupService/CaptureImages": {harmless: "only reads disks"},

	"BackupService/RestoreBackupVolumes": {harmless: "only creates volumes"},
	"BackupService/CancelRestore":        {harmless: "concerns only volumes; see TestStalledRestore"},
	"BackupService/DeleteBackups":        {harmless: "changes no disk"},
	"BackupService/AdoptBackups":         {harmless: "changes no backup"},
	"BackupService/VerifyBackupTarget":   {harmless: "changes no backup"},

	"RecycleService/StartEmpty":          exercisedBy((*markedVM).loseHost),
	"RecycleService/RestoreRetainedDisk": exercisedBy((*markedVM).renameGroup),
	"RecycleService/DeleteRetainedDisk":  exercisedBy((*markedVM).emptyBin),

	"OperatorService/CollectGarbage": exercisedBy((*markedVM).collect),
	"OperatorService/RestoreSnapshot": exercisedBy(
		func(v *markedVM) { v.restoreSnapshot(v.update) }, func(v *markedVM) { v.restoreSnapshot(v.drainHost) }),
	"OperatorService/SetSchedulerConfig":      {harmless: "affects only new placements"},
	"OperatorService/BackUpCluster":           {harmless: "only reads the state and the images"},
	"OperatorService/RevealClusterPassphrase": {harmless: "only reads a secret"},
	"OperatorService/RestoreImageFile":        {harmless: "only adds the file of an image"},
	"OperatorService/PlanRebalance":           {harmless: "changes nothing"},
	"OperatorService/RemoveRaftPeer":          {harmless: "concerns only servers"},
	"OperatorService/TransferLeadership":      {harmless: "concerns only servers"},

	"DeploymentService/ChangeDeployment": {harmless: "a promotion recycles disks, as the job version announced; see loosen"},
	"ImageService/ImportImage":           {harmless: "job versions pin their images"},
	"ImageService/DownloadImage":         {harmless: "job versions pin their images"},
	"ImageService/MoveImage":             {harmless: "existing disks do not need their images"},
	"ImageService/PrefetchImage":         {harmless: "only fills the image caches"},
	"ImageService/DeleteImage":           {harmless: "existing disks do not need their images"},

	"UserService": otherObjects,
	"AuthService": otherObjects, "ClusterService": otherObjects, "DeviceService": otherObjects, "KeyringService": otherObjects,
	"MachineService": otherObjects, "NamespaceService": otherObjects, "ReservationService": otherObjects, "SchedulerService": otherObjects,
	"MeshService": otherObjects, "ProjectService": otherObjects, "RegistryService": otherObjects,
	"ResourceService": otherObjects, "StatusService": otherObjects, "VariableService": otherObjects, "VolumeService": otherObjects,
}

var otherObjects = callRule{harmless: "does not manage VMs"}

// faultOperations are the events that no call causes.
var faultOperations = []diskOperation{
	{"guest poweroff", (*markedVM).powerOff},
	{"host reboot", func(v *markedVM) { v.outage(true, time.Minute) }},
	{"agent outage", func(v *markedVM) { v.outage(false, time.Minute) }},
	{"long outage", func(v *markedVM) { v.outage(v.rng.IntN(2) == 0, longOutage) }},
	{"upgrade from feature level 4", (*markedVM).upgrade},
}

// callOperations returns the operations of all RPCs in the schema.
func callOperations(t *testing.T) (all []diskOperation) {
	known := map[string]bool{}
	for _, file := range berthv1.PublicFiles() {
		for i := range file.Services().Len() {
			service := file.Services().Get(i)
			for j := range service.Methods().Len() {
				method := service.Methods().Get(j)
				name := string(service.Name() + "/" + method.Name())
				known[name], known[string(service.Name())] = true, true
				route, _ := proto.GetExtension(method.Options(), annotations.E_Http).(*annotations.HttpRule)
				rule := callRules[name]
				if route.GetGet() == "" && len(rule.ops) == 0 && rule.harmless+callRules[string(service.Name())].harmless == "" {
					t.Errorf("callRules does not say what %s does to a VM's disks", name)
				}
				for _, op := range rule.ops {
					all = append(all, diskOperation{name, op})
				}
			}
		}
	}
	for name := range callRules {
		if !known[name] {
			t.Errorf("callRules has the unknown call %s", name)
		}
	}
	return all
}

func (v *markedVM) allocs() berthv1.AllocServiceClient {
	return berthv1.NewAllocServiceClient(v.conn())
}

func (v *markedVM) runningID() string {
	a, _ := v.find(berthv1.Alloc_running)
	return a.GetId()
}

// whileProtected calls refused while the job is protected.
func (v *markedVM) whileProtected(refused func()) {
	v.protected = true
	v.register(v.job())
	refused()
	v.protected = false
	v.register(v.job())
}

func (v *markedVM) evaluate() {
	v.must(berthv1.NewJobServiceClient(v.conn()).EvaluateJob(v.t.Context(), &berthv1.EvaluateJobRequest{Job: "vm"}))
	v.disturb()
}

func (v *markedVM) revertJob() {
	version := v.leader().proc.Store().View().Job("default", "vm").GetVersion()
	v.update()
	v.must(berthv1.NewJobServiceClient(v.conn()).RevertJob(v.t.Context(), &berthv1.RevertJobRequest{Job: "vm", Version: version}))
	v.revision--
	v.disturb()
}

func (v *markedVM) reschedule() {
	v.must(v.allocs().StopAlloc(v.t.Context(), &berthv1.StopAllocRequest{AllocId: v.runningID(), Reschedule: true}))
	v.disturb()
}

// migrateVM attempts a live migration, which fileVM does not support.
func (v *markedVM) migrateVM() {
	_, err := v.allocs().MigrateAlloc(v.t.Context(), &berthv1.MigrateAllocRequest{AllocId: v.runningID()})
	v.t.Log(err)
	time.Sleep(time.Minute)
}

func (v *markedVM) restartVM() {
	v.must(v.allocs().RestartAlloc(v.t.Context(), &berthv1.RestartAllocRequest{AllocId: v.runningID()}))
	v.disturb()
}

func (v *markedVM) control() {
	id := v.runningID()
	for _, action := range []string{"pause", "resume", "suspend", "resume", "reset"} {
		v.must(v.allocs().ControlAlloc(v.t.Context(), &berthv1.ControlAllocRequest{AllocId: id, Action: action}))
	}
	v.disturb()
}

func (v *markedVM) snapshots() {
	ctx, revert := v.t.Context(), &berthv1.RevertAllocRequest{AllocId: v.runningID(), Name: "s"}
	v.must(v.allocs().SnapshotAlloc(ctx, &berthv1.SnapshotAllocRequest{AllocId: revert.GetAllocId(), Name: "s"}))
	v.whileProtected(func() { v.wantRefused(v.allocs().RevertAlloc(ctx, revert)) })
	v.must(v.allocs().RevertAlloc(ctx, revert))
	v.must(v.allocs().DeleteAllocSnapshot(ctx, &berthv1.DeleteAllocSnapshotRequest{AllocId: revert.GetAllocId(), Name: "s"}))
}

// loosen plans the changes outside the VM's config that give up its disks.
func (v *markedVM) loosen() {
	for _, edit := range []func(*berthv1.Group){
		func(g *berthv1.Group) { g.Stateful, g.Ephemeral = nil, true },
		func(g *berthv1.Group) {
			g.Stateful, g.Update, g.Tasks[0].Env = nil, &berthv1.UpdateStrategy{Canary: "1"}, nil
		},
	} {
		v.wantAnnounced("disks", func() { v.edit = edit })
		v.edit = nil
	}
	v.run()
}

// renameTask renames the VM's task and back. The disks return from the bin or the sticky directory.
func (v *markedVM) renameTask() {
	v.wantAnnounced("root", func() { v.task = "renamed" })
	v.replace()
	v.want("", "")
	v.task = "t"
	v.replace()
	// A sticky directory keeps the empty disks, and a later task of that name would find them.
	v.must(nil, os.RemoveAll(persist.DiskDir(filepath.Dir(v.path("")), "renamed")))
}

// renameGroup moves the disks to a group and task with other names, and back.
func (v *markedVM) renameGroup() {
	for _, names := range [][2]string{{"other", "renamed"}, {"g", "t"}} {
		old := v.runningID()
		v.group, v.task = names[0], names[1]
		if v.files {
			v.confirm()
		} else {
			v.replace()
		}
		q := &berthv1.RestoreRetainedDiskRequest{DiskId: v.awaitDisksOf(old), AllocId: v.runningID()}
		v.whileProtected(func() { v.wantRefused(v.recycle().RestoreRetainedDisk(v.t.Context(), q)) })
		v.must(v.recycle().RestoreRetainedDisk(v.t.Context(), q))
		v.disturb()
		v.wantMarker()
	}
}

func (v *markedVM) emptyBin() {
	for _, d := range v.bin() {
		v.must(v.recycle().DeleteRetainedDisk(v.t.Context(), &berthv1.DeleteRetainedDiskRequest{DiskId: d.GetId()}))
	}
	v.disturb()
}

func (v *markedVM) removeHost() {
	a, h := v.find(berthv1.Alloc_running)
	nodes, remove := berthv1.NewNodeServiceClient(v.conn()), &berthv1.RemoveNodeRequest{NodeId: a.GetNodeId()}
	v.whileProtected(func() {
		v.runningID()
		h.crash()
		time.Sleep(longOutage)
		v.wantRefused(nodes.RemoveNode(v.t.Context(), remove))
		r, err := v.recycle().ListRetainedDisks(v.t.Context(), &berthv1.ListRetainedDisksRequest{NodeId: a.GetNodeId()})
		listed := func(d *berthv1.RetainedDisk) bool {
			return d.GetAllocId() == a.GetId() && (v.files || d.GetDisk() == "data")
		}
		if v.must(r, err); !slices.ContainsFunc(r.GetInstanceDisks(), listed) {
			v.t.Errorf("the disks on the node are %v", r.GetInstanceDisks())
		}
	})
	v.must(nodes.RemoveNode(v.t.Context(), remove))
	v.want("", "")
	h.start()
	v.restore(v.awaitDisksOf(a.GetId()))
}

// lastFrame reads a copy to its end.
func lastFrame(stream grpc.ServerStreamingClient[berthv1.CopyFrame], err error) (last *berthv1.CopyFrame, _ error) {
	for err == nil {
		var f *berthv1.CopyFrame
		if f, err = stream.Recv(); err == nil {
			last = f
		}
	}
	if errors.Is(err, io.EOF) {
		return last, nil
	}
	return nil, err
}

// needTarget declares the default backup target, unless it exists. restic is simulated.
func (v *markedVM) needTarget() {
	if v.leader().proc.Store().View().Resource(storagekind.DefaultTargetRef()) != nil {
		return
	}
	simulateRestic(v.t)
	password := &berthv1.Variable{Name: "backups", Items: map[string]string{"password": "secret"}}
	v.must(berthv1.NewVariableServiceClient(v.conn()).SetVariable(v.t.Context(), &berthv1.SetVariableRequest{Variable: password}))
	spec := resource.Encode(&berthv1.BackupTarget{Location: v.t.TempDir(), Credentials: "default/backups", Verify: "never"})
	v.must(berthv1.NewResourceServiceClient(v.conn()).SetResource(v.t.Context(), &berthv1.SetResourceRequest{Kind: "backup_target", Name: "default", Spec: spec}))
}

// backUpAndDamage backs up the VM and then overwrites its disks.
func (v *markedVM) backUpAndDamage() (berthv1.BackupServiceClient, *berthv1.BackupRef) {
	a, h := v.find(berthv1.Alloc_running)
	v.needTarget()
	backups, good := berthv1.NewBackupServiceClient(v.conn()), v.marker
	f, err := lastFrame(backups.BackupAlloc(v.t.Context(), &berthv1.BackupAllocRequest{AllocId: a.GetId()}))
	v.must(f, err)
	v.mark("damaged")
	v.marker = good
	return backups, &berthv1.BackupRef{Node: h.name, Machine: f.GetBackup().GetMachine()}
}

func (v *markedVM) restoreInPlace() {
	backups, _ := v.backUpAndDamage()
	q := &berthv1.RestoreAllocRequest{AllocId: v.runningID()}
	v.whileProtected(func() { v.wantRefused(lastFrame(backups.RestoreAlloc(v.t.Context(), q))) })
	v.must(lastFrame(backups.RestoreAlloc(v.t.Context(), q)))
}

// restoreAsJob restores a VM whose job was stopped or purged. Half of the time it has to start on
// another node than the one with the backup.
func (v *markedVM) restoreAsJob(purge bool) {
	backups, ref := v.backUpAndDamage()
	v.stop(purge)
	f, err := lastFrame(backups.StageBackup(v.t.Context(), ref))
	v.must(f, err)
	drain := v.rng.IntN(2) == 0
	if drain {
		v.drain(&berthv1.DrainNodeRequest{NodeId: ref.GetNode()})
	}
	v.must(call(v.cluster, registerJob, &berthv1.RegisterJobRequest{Job: v.job(), RestoreDiskId: f.GetStaged().GetId()}))
	v.disturb()
	v.wantMarker()
	if drain {
		v.drain(&berthv1.DrainNodeRequest{NodeId: ref.GetNode(), Disable: true})
	}
}
