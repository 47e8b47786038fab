package vm

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/internal/lib/bytesize"
	"github.com/berthd/berth/internal/network/networkkind"
	"github.com/berthd/berth/internal/vm/vmkind"
	"github.com/berthd/berth/jobspec"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/backuprules"
	"github.com/berthd/berth/server/internal/storage/volumerules"
	"github.com/berthd/berth/server/internal/workload/owned"
)

// A list reads specs and configs in their stored JSON form, because decoding them would dominate its cost.

func text(s *structpb.Struct, key string) string { return s.GetFields()[key].GetStringValue() }

func block(s *structpb.Struct, key string) *structpb.Struct {
	return s.GetFields()[key].GetStructValue()
}

func blocks(s *structpb.Struct, key string) (all []*structpb.Struct) {
	for _, v := range s.GetFields()[key].GetListValue().GetValues() {
		all = append(all, v.GetStructValue())
	}
	return all
}

func number(s *structpb.Struct, key string) uint64 {
	n, _ := strconv.ParseUint(text(s, key), 10, 64) // the JSON form of a 64-bit number is a string
	return cmp.Or(n, uint64(s.GetFields()[key].GetNumberValue()))
}

// natAddress is the guest's address on a NIC in the mode "user".
const natAddress = "10.0.2.15"

// reader describes VMs at one revision.
type reader struct {
	*service
	view *state.View
	// floating has the addresses of floating IPs by namespace and target.
	floating map[string]map[string]string
	backups  *backuprules.Resolver
}

func (s *service) reader(view *state.View) *reader {
	return &reader{s, view, map[string]map[string]string{}, backuprules.In(view)}
}

func (x *reader) ofResource(r *berthv1.Resource) *berthv1.VMInfo {
	spec, resolved := r.GetSpec(), r.GetResolved()
	job := jobOf(x.view, r, text(resolved, "id"))
	i := instance{name: r.GetName(), job: job}
	if job != nil {
		i.allocs = allocsBySlot(x.view, job)[slot{group: groupName}]
	} else {
		i.job = jobspec.Canonicalize(load(r).job())
	}
	i.group = i.job.GetGroups()[0]
	i.task = i.group.GetTasks()[0]
	info := x.describe(i, job != nil)
	info.Kind, info.Owner, info.CreateTime = vmkind.VM.Name, text(resolved, "creator"), r.GetCreateTime()
	info.Image, info.Power = text(spec, "image"), text(spec, "power")
	if o := block(resolved, "origin"); o != nil {
		info.Origin = &berthv1.VMOrigin{Format: text(o, "format"), Location: text(o, "location"), Fingerprint: text(o, "fingerprint")}
	}
	if number(spec, "cpus")+number(spec, "memory_mib")+number(spec, "gpus") == 0 {
		info.Size = text(resolved, "size_name")
	}
	if floating := owned.Resource(x.view, r, networkkind.FloatingIP, floatingName(r)); floating != nil {
		info.PublicAddress = text(floating.GetStatus().GetDetails(), "address")
	} else {
		info.PublicAddress = x.publicAddress(info)
	}
	details, observed := r.GetStatus().GetDetails(), r.GetStatus().GetObservedGeneration() == r.GetGeneration()
	pending := text(details, "pending")
	info.Updating = info.GetUpdating() || pending != "" || !observed
	switch {
	case r.GetDeleteTime() != nil:
		info.State, info.Reason = berthv1.VMDeleting, r.GetStatus().GetReason()
	case job == nil && observed && text(details, "state") == berthv1.VMFailed:
		info.State, info.Reason = berthv1.VMFailed, pending
	case job == nil:
		info.State, info.Reason = berthv1.VMCreating, pending
		x.describeImport(info, load(r))
	default:
		info.Reason = cmp.Or(info.GetReason(), pending)
	}
	x.describeRestore(info)
	return info
}

func (x *reader) ofJob(i instance) *berthv1.VMInfo {
	info := x.describe(i, true)
	info.Kind, info.Image, info.PublicAddress = "job", unpinned(i.task.BootImage()), x.publicAddress(info)
	x.describeRestore(info)
	return info
}

// describe returns what follows from a VM's job and allocation. stored is set if the job exists.
func (x *reader) describe(i instance, stored bool) *berthv1.VMInfo {
	config, resources := i.task.GetConfig(), i.task.GetResources()
	info := &berthv1.VMInfo{
		Namespace: i.job.GetNamespace(), Name: i.name, Job: i.job.GetName(), Group: i.group.GetName(), Index: i.index, Task: i.task.GetName(),
		Cpus:      cmp.Or(resources.GetCores(), uint32(number(block(config, "cpu"), "count")), (resources.GetCpuMilli()+999)/1000),
		MemoryMib: resources.GetMemoryMib(), Os: cmp.Or(text(config, "os"), "linux"), Protected: i.job.GetProtected(),
		Disks: x.disks(i),
	}
	backups := x.backups.Group(i.job, i.group)
	info.Backup, info.BackupOrigin = backups.Policy, backups.Origin
	if pages := resources.GetHugepages(); len(pages) > 0 {
		info.MemoryMib = pages[0].GetCount() * pages[0].GetSizeKib() >> 10
	}
	for _, d := range resources.GetDevices() {
		if d.GetKind() == "gpu" {
			info.Gpus += d.GetCount()
		}
	}
	if drives := blocks(config, "cdroms"); len(drives) > 0 {
		info.Iso = unpinned(text(drives[0], "image"))
	}
	if users := blocks(block(config, "cloud_init"), "users"); len(users) > 0 {
		info.User = text(users[0], "name")
	}
	a, migrating := current(x.view, i.allocs)
	t := taskOf(a, i.task.GetName())
	if stored {
		info.State, info.Reason = x.stateOf(i.job, a, t, migrating)
	}
	if a != nil && !a.Terminal() {
		info.AllocId, info.Host, info.NodeId, info.CreateTime = a.GetId(), a.GetNodeName(), a.GetNodeId(), a.GetCreateTime()
		x.describeMemory(info, i, a)
		behind := t.GetPhase() == berthv1.TaskState_started && t.GetLiveUpdate() != nil && t.GetLiveUpdate().GetAppliedVersion() < a.GetJobVersion()
		if info.Updating = behind || a.GetJobVersion() != i.job.GetVersion(); info.GetUpdating() && info.GetReason() == "" {
			info.Reason = strings.TrimSuffix("applying a change: "+t.GetLiveUpdate().GetError(), ": ")
		}
		if info.Hardware = t.GetHardware().WithoutCPU(); t.GetPid() != 0 {
			info.StartTime = beforeMigrations(x.view, a, t).GetStartTime()
		}
	} else {
		t = nil
	}
	if info.GetState() == berthv1.VMStopped && replacedWhileOff(i.job, a) {
		info.Updating, info.Reason = true, cmp.Or(info.GetReason(), "applying a change")
	}
	if info.GetUpdating() && info.GetState() == berthv1.VMStopped {
		info.Reason = cmp.Or(x.diskObstacle(info), addressObstacle(x.view, i.job, i.group), info.GetReason())
	}
	if info.GetState() == berthv1.VMWaiting && info.GetHost() != "" && slices.ContainsFunc(info.GetDisks(), func(d *berthv1.VMDiskInfo) bool {
		return d.GetVolume() != "" && volumerules.Find(x.view, info.GetNamespace(), d.GetVolume()).GetNodeId() != ""
	}) {
		info.Reason += "; its disks are on " + info.GetHost() + ", so it starts elsewhere only after it is stopped and migrated"
	}
	x.addNetworks(info, i, t)
	if a != nil {
		backup := x.LastBackup(a, i.task.GetName())
		info.BackupTime, info.BackupError = backup.GetTime(), backup.GetError()
	}
	if by := a.GetPreemptedBy(); by != "" { // it may be in another namespace
		info.Reason = strings.ReplaceAll(info.GetReason(), by, "other work")
	}
	return info
}

// diskObstacle describes a VM's first disk whose data is missing or whose move is failing, or returns "".
func (x *reader) diskObstacle(info *berthv1.VMInfo) string {
	for _, d := range info.GetDisks() {
		switch v := volumerules.Find(x.view, info.GetNamespace(), d.GetVolume()); {
		case v.GetState().GetMissing():
			return "the data of disk " + d.GetName() + " is missing; see berth volume status " + v.GetName()
		case v.GetState().GetMove() != nil && v.GetStatusReason() != "":
			return "moving disk " + d.GetName() + ": " + v.GetStatusReason()
		}
	}
	return ""
}

func taskOf(a *berthv1.Alloc, name string) *berthv1.TaskState {
	for _, t := range a.GetTasks() {
		if t.GetTask() == name {
			return t
		}
	}
	return nil
}

// stateOf returns a VM's state and its reason. a and t may be nil.
func (x *reader) stateOf(job *berthv1.Job, a *berthv1.Alloc, t *berthv1.TaskState, migrating bool) (state, reason string) {
	switch silent := x.view.Node(a.GetNodeId()).Silent(); {
	case replacedWhileOff(job, a) && !silent && !t.GetFailed():
		return berthv1.VMStopped, ""
	case a != nil && !a.Terminal():
		state, reason = liveState(a, t, migrating, silent)
		if state != berthv1.VMStarting || !a.Stopped() { // otherwise it stays off, or waits for CPU and memory
			return state, reason
		} else if a.PoweredOff() {
			return berthv1.VMCreating, reason
		}
	case job.GetStopped():
		return berthv1.VMStopped, "its job is stopped"
	case a.GetStatus() == berthv1.Alloc_failed:
		return berthv1.VMFailed, cmp.Or(failureOf(t), a.GetStatusReason())
	case a.GetStatus() == berthv1.Alloc_complete && a.GetDesired() == berthv1.Alloc_run:
		return berthv1.VMStopped, "the guest has finished"
	}
	health := x.Core.JobHealth(x.view, job)
	if job.OwnedByVM() && health.GetState() == berthv1.JobStarting {
		return berthv1.VMWaiting, "looking for a host"
	}
	if health.GetReasonMention() != nil { // the reason may name a job of another namespace
		return berthv1.VMWaiting, health.GetReasonMention().GetAnonymous()
	}
	return berthv1.VMWaiting, health.GetReason()
}

// replacedWhileOff reports whether a, which may be nil, is the old or the unprepared new allocation of a stopped VM
// that an update or a move replaces.
func replacedWhileOff(job *berthv1.Job, a *berthv1.Alloc) bool {
	return a.PoweredOff() && a.Stopped() && !job.GetStopped() && (!a.Wanted() || !a.Terminal() && !a.Ran() && a.GetPreviousAlloc() != "")
}

// failureOf returns the message of a task's last event that is not part of its arrival or its retries.
func failureOf(t *berthv1.TaskState) string {
	for _, e := range slices.Backward(t.GetEvents()) {
		if e.GetType() != "received" && !strings.Contains(e.GetType(), "restarting") {
			return e.GetMessage()
		}
	}
	return ""
}

// liveState is stateOf for an allocation that has not exited.
func liveState(a *berthv1.Alloc, t *berthv1.TaskState, migrating, silent bool) (state, reason string) {
	switch power, condition := a.PowerState(), t.GetCondition(); {
	case silent || a.GetStatus() == berthv1.Alloc_unknown:
		return berthv1.VMUnknown, "host " + a.GetNodeName() + " is unreachable"
	case migrating:
		return berthv1.VMMigrating, ""
	case !a.Wanted():
		return berthv1.VMStopping, a.GetDesiredReason()
	case power == berthv1.PowerRebooting:
		return berthv1.VMStarting, power
	case power != "":
		return power, ""
	case t.GetPhase() == berthv1.TaskState_dead && t.GetFailed():
		return berthv1.VMFailed, failureOf(t)
	case t.GetPhase() == berthv1.TaskState_dead:
		return berthv1.VMStopped, "the guest has finished"
	case t.GetPhase() != berthv1.TaskState_started:
		return berthv1.VMStarting, failureOf(t)
	case condition == berthv1.VMPaused || condition == berthv1.VMSuspended:
		return condition, ""
	case condition == "panicked":
		return berthv1.VMFailed, "the guest's kernel has panicked"
	case condition == "failing":
		return berthv1.VMPaused, failureOf(t)
	default:
		return berthv1.VMRunning, condition
	}
}

// volumeOf returns the name of the volume that holds a disk of a config, or "".
func (i instance) volumeOf(label string) (name string, perInstance *berthv1.VolumeSpec) {
	for _, r := range i.group.GetVolumes() {
		if r.GetName() == label {
			return volumerules.GrantOf(r, i.job.GetNamespace(), i.index).GetName(), r.GetPerInstance()
		}
	}
	return label, nil
}

func (x *reader) disks(i instance) (all []*berthv1.VMDiskInfo) {
	config, namespace := i.task.GetConfig(), i.job.GetNamespace()
	disks := blocks(config, "disks")
	if text(config, "image") != "" && !slices.ContainsFunc(disks, func(d *structpb.Struct) bool { return text(d, "name") == vmkind.RootDisk }) {
		disks = slices.Insert(disks, 0, &structpb.Struct{Fields: map[string]*structpb.Value{"name": structpb.NewStringValue(vmkind.RootDisk)}})
	}
	for _, d := range disks {
		disk := &berthv1.VMDiskInfo{Name: text(d, "name"), Bus: cmp.Or(text(d, "bus"), "virtio"), ReadOnly: d.GetFields()["read_only"].GetBoolValue()}
		if name, template := i.volumeOf(text(d, "volume")); name != "" {
			v := volumerules.Find(x.view, namespace, name)
			disk.Volume, disk.Pool, disk.SizeMib = name, v.GetState().GetPool(), cmp.Or(v.GetState().GetSizeMib(), template.GetSizeMib())
			disk.Attached = v != nil && v.GetState().GetVm() == ""
		} else {
			image := text(d, "image")
			if disk.GetName() == vmkind.RootDisk {
				image = i.task.BootImage()
			}
			disk.SizeMib = cmp.Or(number(d, "size_mib"), bytesize.CeilMiB(x.view.ResolveImage(namespace, image).GetVirtualSize()))
			if storage := cmp.Or(text(d, "storage"), text(config, "storage")); storage != berthv1.LocalStorage {
				disk.Storage = storage
			}
		}
		all = append(all, disk)
	}
	return all
}

// addNetworks adds the addresses that the instance holds. t may be nil.
func (x *reader) addNetworks(info *berthv1.VMInfo, i instance, t *berthv1.TaskState) {
	var grants []*berthv1.AttachmentGrant
	if info.GetAllocId() != "" {
		row := x.view.AllocRow(info.GetAllocId())
		grants = slices.Clone(row.Assignment().GetAttachments())
	}
	for _, attach := range i.group.GetNetwork().GetAttachments() {
		n := &berthv1.VMNetworkInfo{Name: attach.GetNetwork(), SecurityGroups: attach.GetSecurityGroups()}
		if info.GetAllocId() == "" {
			for port := range x.view.PortsOfInstance(info.GetNamespace(), info.GetJob(), info.GetGroup(), i.index, n.GetName()) {
				grants = append(grants, port.GetGrant())
			}
		}
		if at := slices.IndexFunc(grants, func(g *berthv1.AttachmentGrant) bool { return g.GetNetwork() == n.GetName() }); at >= 0 {
			n.Mac = grants[at].GetMac()
			for _, prefix := range grants[at].GetAddresses() {
				address, _, _ := strings.Cut(prefix, "/")
				n.Addresses = append(n.Addresses, address)
			}
		}
		info.Networks, info.Addresses = append(info.Networks, n), append(info.Addresses, n.GetAddresses()...)
	}
	if len(info.GetAddresses()) == 0 {
		info.Addresses = t.GetAddresses()
	}
	// Nothing reaches the addresses that a guest has behind user-mode NAT.
	if len(info.GetAddresses()) == 0 && slices.ContainsFunc(blocks(i.task.GetConfig(), "nics"), func(nic *structpb.Struct) bool { return cmp.Or(text(nic, "mode"), "user") != "user" }) {
		info.Addresses = slices.DeleteFunc(slices.Clone(t.GetGuest().GetAddresses()), func(address string) bool { return address == natAddress })
	}
}

// publicAddress returns the address of a floating IP that a user has pointed at a VM, or "".
func (x *reader) publicAddress(info *berthv1.VMInfo) string {
	if len(info.GetNetworks()) == 0 {
		return ""
	}
	targets := x.floating[info.GetNamespace()]
	if targets == nil {
		targets = map[string]string{}
		for r := range x.view.Resources(networkkind.FloatingIP.Name, info.GetNamespace()) {
			if target := text(r.GetSpec(), "target"); strings.HasSuffix(target, "]") {
				targets[target] = text(r.GetStatus().GetDetails(), "address")
			} else {
				targets[text(r.GetSpec(), "network")+"/"+target] = text(r.GetStatus().GetDetails(), "address")
			}
		}
		x.floating[info.GetNamespace()] = targets
	}
	public := targets[instanceName(info.GetJob(), info.GetGroup(), strconv.Itoa(int(info.GetIndex())))]
	for _, n := range info.GetNetworks() {
		for _, address := range n.GetAddresses() {
			public = cmp.Or(public, targets[n.GetName()+"/"+address])
		}
	}
	return public
}

// beforeMigrations returns the state of the task in which a running VM booted, as far as allocations are stored.
func beforeMigrations(view *state.View, a *berthv1.Alloc, t *berthv1.TaskState) *berthv1.TaskState {
	for {
		arrived, source := t.GetMigration().GetFinishTime(), view.Alloc(a.GetPreviousAlloc())
		earlier := taskOf(source, t.GetTask())
		if arrived == nil || t.GetStartTime().AsTime().After(arrived.AsTime()) || earlier.GetStartTime() == nil {
			return t
		}
		a, t = source, earlier
	}
}
