package vm

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/network/networkkind"
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/internal/vm/vmkind"
	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/acl"
	"github.com/berthd/berth/server/internal/storage/volumerules"
	"github.com/berthd/berth/server/internal/workload/owned"
)

// admit resolves a new or changed VM, and refuses it unless the controller can build it.
func (s *service) admit(ctx context.Context, w *feature.Write) error {
	d, err := s.resolve(ctx, w)
	if err != nil {
		return err
	}
	if err := d.checkName(w.View); err != nil {
		return err
	}
	job, err := owned.Admit(w.View, d.r, d.job())
	if err != nil {
		return inSpec(err)
	}
	if w.View.Namespace(d.r.GetNamespace()) == nil { // it is planned
		return nil
	}
	if err := s.prepare(ctx, w, d); err != nil {
		return err
	}
	pending, used := s.totalsOf(w)
	if err := cmp.Or(checkAttached(w, d), checkMounts(w, d), checkQuota(w, d, used)); err != nil {
		return err
	}
	missing, err := s.checkVolumes(ctx, w, d, pending)
	if err != nil {
		return err
	}
	// It is no error, because another change in the same files may release the address.
	if obstacle := addressObstacle(w.View, job, job.GroupNamed(groupName)); obstacle != "" {
		w.Warn("%s, so the VM cannot start until it is free", obstacle)
	}
	// No webhook or policy may keep a VM from stopping.
	before := load(w.Stored).spec
	if w.Stored != nil {
		before = proto.CloneOf(before)
		before.Power = d.spec.GetPower()
	}
	if len(w.Planned) == 0 && !proto.Equal(before, d.spec) {
		if err := s.checkDependencies(ctx, w, d, job, missing); err != nil {
			return err
		}
	}
	switch a := d.alloc(w.View); {
	case a == nil || a.PoweredOff():
	case d.spec.GetPower() == berthv1.VMStopped:
		w.Warn("the VM stops")
	default:
		var warnings []string
		w.Restarts, warnings, err = s.effects(ctx, plannedView(w), job, groupName)
		w.Warnings = append(w.Warnings, warnings...)
	}
	return err
}

// prepare sets the namespace's default quota and waits for new local pools, and then renews w.View. A lone dry run
// does neither.
func (s *service) prepare(ctx context.Context, w *feature.Write, d definition) error {
	if mayFollow(w) {
		return nil
	}
	for _, disk := range d.resolved.GetDisks() {
		if pool := volumerules.PoolNamed(w.View, disk.GetVolume().GetPool()); !w.DryRun && pool.Name != volumerules.LocalPool && pool.Local() {
			s.AwaitPool(ctx, pool.Name)
		}
	}
	err := s.LimitShare(ctx, d.r.GetNamespace())
	w.View = s.Store.View()
	return err
}

// plannedView returns the state that the plan loop knows.
func plannedView(w *feature.Write) *state.View {
	if w.Rehearsal != nil {
		return w.Rehearsal.Base
	}
	return w.View
}

// mayFollow reports whether a missing volume or pool may still be created before the VM is written. A rehearsal
// has them all.
func mayFollow(w *feature.Write) bool { return w.DryRun && w.Rehearsal == nil }

// checkName refuses a VM whose name another job has.
func (d definition) checkName(view *state.View) error {
	if job := view.Job(d.r.GetNamespace(), d.r.GetName()); job != nil && d.storedJob(view) == nil {
		return errJobName(job)
	}
	return nil
}

func errJobName(job *berthv1.Job) error {
	if job.GetPurge() {
		return problem.New(problem.Conflict, "name", "an earlier VM or job named %q has not stopped yet", job.GetName()).
			WithRemedy("wait for it, remove its host if that is lost, or choose another name")
	}
	return problem.New(problem.Conflict, "name", "a job is named %q", job.GetName()).WithRemedy("choose another name, or purge the job")
}

// checkDependencies runs the checks that need every resource that the VM refers to. missing has the VM's new volumes.
func (s *service) checkDependencies(ctx context.Context, w *feature.Write, d definition, job *berthv1.Job, missing []*berthv1.Volume) error {
	if policy := d.spec.GetBackup(); !slices.Equal(storagekind.TargetRefs(policy), storagekind.TargetRefs(load(w.Stored).spec.GetBackup())) && storagekind.TargetRefs(policy) != nil {
		if err := s.CheckBackupTarget(d.r.GetNamespace(), policy.GetTarget()); err != nil {
			return atField("backup.target", err)
		}
	}
	if spec := d.floatingIP(); spec != nil {
		if err := owned.CheckResource(w.View, d.r, networkkind.FloatingIP, floatingName(d.r), spec); err != nil {
			return atField("public_ip", err)
		}
	}
	// The job passes the same admission as one that the caller submits.
	submission := &feature.Submission{Op: feature.OpSubmit, Owner: d.r.AsOwner(), DryRun: w.DryRun, View: w.View, Job: job, Sent: d.job(), Reviewed: d.withImages(job)}
	submission.Volumes, submission.Restores = asReady(missing), w.Stored == nil && d.restores()
	if w.Stored != nil && submission.Stored() == nil {
		submission.Unwritten = jobspec.Canonicalize(load(w.Stored).job())
	}
	err := s.Core.Admit(ctx, submission)
	w.Warnings = append(w.Warnings, submission.Warnings...)
	return inSpec(err)
}

// withImages returns a VM's job with the images of its volumes in the places where a user's job names them.
func (d definition) withImages(job *berthv1.Job) *berthv1.Job {
	job = proto.CloneOf(job)
	config := configOf(job)
	for _, disk := range config.GetDisks() {
		name := disk.GetName()
		switch image := d.resolved.Disk(name).GetVolume().GetImage(); {
		case image == "":
		case name == vmkind.RootDisk:
			config.Image = image
		default:
			disk.Image = image
		}
	}
	setConfig(job, config)
	return job
}

func atField(field string, err error) error {
	p := problem.From(err)
	return problem.New(p.Kind, field, "%s", p.Reason).WithRemedy("%s", p.Advice())
}

// inSpec moves an error, which may be nil, from a field of the VM's job to that of its spec.
func inSpec(err error) error {
	if err == nil {
		return nil
	}
	p := problem.From(feature.FirstCause(err))
	for _, names := range [][2]string{
		{"volume_mounts", "mounts"}, {"disks", "disks"}, {"volumes", "disks"}, {"cdroms", "iso"}, {"network", "networks"}, {"backup", "backup"}, {"firmware", "firmware"},
		{"nics", "nats"}, {"uuid", "uuid"}, {"machine_version", "machine_version"}, {"machine", "machine"},
		{"cpu.model", "cpu_model"}, {"cpu.nested", "nested"},
		{"constraints", "constraints"}, {"tolerations", "tolerations"}, {"node_pool", "node_pool"}, {"devices", "gpus"}, {"cloud_init", "user_data"},
	} {
		if strings.Contains("."+p.Field, "."+names[0]) {
			return atField(names[1], p)
		}
	}
	return atField("", p)
}

// checkAttached checks the existing volumes that the change attaches.
func checkAttached(w *feature.Write, d definition) error {
	old := load(w.Stored).spec
	host, _ := d.hostOf(w.View)
	for _, disk := range d.spec.GetDisks() {
		if disk.GetVolume() == "" || proto.Equal(disk, old.Disk(disk.GetName())) {
			continue
		}
		err := checkAttachable(w.View, d.r.GetNamespace(), d.r.GetName(), host, disk)
		if mayFollow(w) && problem.Is(err, problem.NotFound) {
			w.Warn("volume %s must be created before the VM", disk.GetVolume())
		} else if err != nil {
			return err
		}
	}
	return nil
}

// checkMounts checks the volumes that the change mounts.
func checkMounts(w *feature.Write, d definition) error {
	old := load(w.Stored).spec.GetMounts()
	for _, m := range d.spec.GetMounts() {
		name := m.GetVolume()
		switch v := volumerules.Find(w.View, d.r.GetNamespace(), name); {
		case v.GetSpec().GetShared(), slices.ContainsFunc(old, func(o *berthv1.VMMount) bool { return o.GetVolume() == name }):
		case v == nil && mayFollow(w):
			w.Warn("volume %s must be created before the VM", name)
		case v == nil && w.Rehearsal != nil:
			return problem.New(problem.NotFound, "mounts["+name+"]", "volume %q does not exist", name).WithRemedy("declare it as a shared volume")
		default:
			return problem.New(problem.Invalid, "mounts["+name+"]", "there is no shared volume %q", name).WithRemedy("create it with %s", problem.Command("berth volume create -shared"))
		}
	}
	return nil
}

// checkAttachable returns an error unless the VM of a job can use a disk's volume. host may be nil.
func checkAttachable(view *state.View, namespace, job string, host *berthv1.Node, disk *berthv1.VMDisk) error {
	v, field := volumerules.Find(view, namespace, disk.GetVolume()), "disks["+disk.GetName()+"].volume"
	switch {
	case v == nil:
		return problem.New(problem.NotFound, field, "volume %q does not exist in a pool", disk.GetVolume()).WithRemedy("see %s", problem.Command("berth volume list"))
	case v.GetState().GetVm() != "":
		return errOwned(field, v)
	case host != nil && v.GetNodeId() != "" && v.GetNodeId() != host.GetId() && !v.GetState().GetFloating():
		return problem.New(problem.Conflict, field, "volume %s is on host %s, and the VM is on %s", v.GetName(), v.GetNodeName(), host.GetName()).WithRemedy("move the volume first")
	}
	for _, c := range volumerules.Claims(view, v) {
		if c.Alloc.GetJob() != job && c.Alloc.Wanted() && (!disk.GetReadOnly() || c.Access != berthv1.AccessReadOnly) {
			return problem.New(problem.Conflict, field, "volume %s is in use by %s", v.GetName(), c.Alloc.GetJob()).WithRemedy("detach it there, or use it read-only in both")
		}
	}
	return nil
}

func errOwned(field string, v *berthv1.Volume) error {
	return problem.New(problem.Conflict, field, "volume %s is a disk of vm %q", v.GetName(), v.GetState().GetVm()).WithRemedy("use a clone of it")
}

// checkVolumes refuses disks that their pools or the quota cannot hold, together with those of the pending VMs. It returns
// the volumes to create.
func (s *service) checkVolumes(ctx context.Context, w *feature.Write, d definition, pending []string) ([]*berthv1.Volume, error) {
	if slices.EqualFunc(d.resolved.GetDisks(), load(w.Stored).resolved.GetDisks(), func(a, b *berthv1.VMOwnedDisk) bool { return proto.Equal(a, b) }) {
		return nil, nil // a disk that is stuck must not prevent other changes
	}
	all := &withVolumes{View: w.View}
	all.returning, _ = ctx.Value(returningKey{}).([]string)
	for _, name := range pending {
		if r := w.View.Resource(vmkind.VM.Ref(d.r.GetNamespace(), name)); name != d.r.GetName() && isPending(r) {
			_, _ = load(r).planVolumes(all) // the controller has yet to create them, and reports their errors
		}
	}
	missing, err := d.planVolumes(all)
	for _, disk := range d.resolved.GetDisks() {
		v := d.volume(w.View, disk.GetName())
		if pool := disk.GetVolume().GetPool(); err == nil && v != nil && v.GetSpec().GetPool() != pool {
			err = aboutDisk(disk.GetName(), s.ChangeVolume(ctx, v, changedSpec(v, disk), true))
			w.Warn("volume %s moves to storage pool %s", v.GetName(), pool)
		}
	}
	if mayFollow(w) && problem.Is(err, problem.NotFound) {
		w.Warn("%s; create it before the VM", problem.From(err).Reason)
		return nil, nil
	}
	return missing, err
}

// effects reports whether a version of a job restarts the running VMs of a group, and describes how.
func (s *service) effects(ctx context.Context, view *state.View, job *berthv1.Job, group string) (restarts bool, warnings []string, _ error) {
	job, complete := withoutNewVolumes(view, job, group)
	outcomes, err := s.Core.PlanJob(ctx, job)
	at := slices.IndexFunc(outcomes, func(o *berthv1.GroupOutcome) bool { return o.GetGroup() == group && o.GetTotals().GetReplaced() > 0 })
	if at < 0 {
		return false, nil, err
	}
	g, old, why := job.GroupNamed(group), view.Job(job.GetNamespace(), job.GetName()).GroupNamed(group), "its host cannot apply the change while it runs"
	for _, t := range g.GetTasks() {
		if before := old.TaskNamed(t.GetName()); before != nil && isVM(t) {
			_, obstacle := jobspec.Live(before, t, false)
			if why = cmp.Or(obstacle, why); job.OwnedByVM() {
				why = cmp.Or(exceededLimit(before, t), fixedSettings(before, t), why)
			}
		}
	}
	if warnings = []string{"the VM restarts: " + why}; outcomes[at].GetExplanation() != nil && complete {
		warnings = append(warnings, "no host can run the changed VM now")
	}
	return true, warnings, err
}

// exceededLimit names the setting of the kind vm that keeps a running VM from growing to next, or returns "".
func exceededLimit(old, next *berthv1.Task) string {
	cpu, memory := block(old.GetConfig(), "cpu"), block(old.GetConfig(), "memory")
	if limit := max(number(cpu, "count"), number(cpu, "max")); number(block(next.GetConfig(), "cpu"), "count") > limit {
		return fmt.Sprintf("it cannot grow beyond its max_cpus of %d while it runs", limit)
	}
	if limit := max(old.GetResources().GetMemoryMib(), number(memory, "max_mib")); next.GetResources().GetMemoryMib() > limit {
		return fmt.Sprintf("it cannot grow beyond its max_memory of %d MiB while it runs", limit)
	}
	return ""
}

// withoutNewVolumes replaces the disks whose volumes do not exist yet with disks that the scheduler can place.
// complete is set if there are none.
func withoutNewVolumes(view *state.View, job *berthv1.Job, group string) (_ *berthv1.Job, complete bool) {
	job = proto.CloneOf(job)
	g, missing := job.GroupNamed(group), map[string]bool{}
	g.Volumes = slices.DeleteFunc(g.Volumes, func(r *berthv1.VolumeRequest) bool {
		if job.OwnedByVM() && !volumerules.InPool(view, r, job.GetNamespace()) {
			missing[r.GetName()] = true
		}
		return missing[r.GetName()]
	})
	for _, t := range g.GetTasks() {
		t.VolumeMounts = slices.DeleteFunc(t.VolumeMounts, func(m *berthv1.VolumeMount) bool { return missing[m.GetVolume()] })
		for _, disk := range blocks(t.GetConfig(), "disks") {
			if missing[text(disk, "volume")] {
				delete(disk.Fields, "volume")
			}
		}
	}
	return job, len(missing) == 0
}

// checkForeignJob is the admission step that keeps other jobs from taking a VM's name or volumes.
func checkForeignJob(ctx context.Context, s *feature.Submission) error {
	namespace, name := s.Job.GetNamespace(), s.Job.GetName()
	if s.Owner != "" {
		return nil
	}
	if s.Stored() == nil && s.View.Resource(vmkind.VM.Ref(namespace, name)) != nil {
		return problem.New(problem.Conflict, "job.name", "a VM is named %q", name).WithRemedy("choose another name")
	}
	for _, g := range s.Job.GetGroups() {
		for _, r := range g.GetVolumes() {
			field, prefix := "job.groups["+g.GetName()+"].volumes["+r.GetName()+"]", r.Grant(namespace).GetName()
			for v := range s.View.VolumesWithPrefix(namespace, prefix) {
				index, _ := strconv.ParseUint(strings.TrimPrefix(v.GetName(), prefix+"-"), 10, 32)
				if v.GetState().GetVm() != "" && r.GetType() != berthv1.VolumeHost && volumerules.GrantOf(r, namespace, uint32(index)).GetName() == v.GetName() {
					return errOwned(field, v)
				}
			}
			source, _, _ := strings.Cut(cmp.Or(r.GetPerInstance().GetClone(), r.GetPerInstance().GetRestore()), "@")
			unchanged := slices.ContainsFunc(s.Stored().GroupNamed(g.GetName()).GetVolumes(), func(old *berthv1.VolumeRequest) bool { return proto.Equal(old, r) })
			if source != "" && !unchanged && volumerules.Find(s.View, namespace, source).GetState().GetVm() != "" {
				if err := requireStorage(ctx, namespace, field); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// authorizeContent requires for a new disk with a copy of other data what VolumeService requires for such a volume.
func authorizeContent(ctx context.Context, namespace string, disk *berthv1.VMDisk) error {
	if disk.GetClone()+disk.GetRestore() == "" {
		return nil
	}
	return requireStorage(ctx, namespace, "disks["+disk.GetName()+"]")
}

func requireStorage(ctx context.Context, namespace, field string) error {
	if rpc.PermissionsOf(ctx).Allows(acl.Storage, namespace) {
		return nil
	}
	return rpc.CallerOf(ctx).Denied(field, acl.Storage, fmt.Sprintf(" for namespace %q", namespace))
}
