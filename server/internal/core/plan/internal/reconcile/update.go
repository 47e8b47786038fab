package reconcile

import (
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/jobspec"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// update is the method by which an allocation reaches a newer job version.
type update uint8

const (
	upToDate update = iota
	inPlace         // the agent adopts the new version without a restart
	resized         // limits or driver config change in place if they fit the node; otherwise replaced
	replaced        // stopped and replaced by a new allocation
)

type updateKey struct {
	group   string
	version uint64
	// holdsAddresses is the result of holdsFixedAddresses.
	holdsAddresses bool
	// vmDefaults is the result of vmDefaultsKey.
	vmDefaults string
}

// step describes the update of a group from one version to the current one.
type step struct {
	update
	// changes lists the live changes to driver configs in human-readable form.
	changes []string
	// obstacle is the human-readable reason why the changes cannot be applied in place, or "".
	obstacle string
}

// updateOf returns how a live allocation reaches the job's version.
func (r *reconciler) updateOf(g *group, a *berthv1.Alloc) update {
	if a.GetJobVersion() == r.Job.GetVersion() {
		return upToDate
	}
	u := r.step(g, a).update
	switch {
	case u != replaced && r.Allows != nil && !r.Allows(g.spec, a.GetNodeId()):
		return replaced
	case u == resized && r.resizeObstacle(g, a) != "":
		return replaced
	}
	return u
}

// updatesWithoutDisruption reports whether an allocation reaches the job's version without any
// disruption.
func (r *reconciler) updatesWithoutDisruption(g *group, a *berthv1.Alloc) bool {
	u := r.updateOf(g, a)
	return u == upToDate || u == inPlace
}

// outdated reports whether an exited allocation belongs to an earlier run of the job: it ran a
// different spec, or the job has failed and was submitted again.
func (r *reconciler) outdated(g *group, a *berthv1.Alloc) bool {
	if g.base != nil {
		return a.GetJobVersion() != g.base.GetVersion()
	}
	return a.GetJobVersion() != r.Job.GetVersion() && (r.step(g, a).update != inPlace || r.rerun(g, a) || r.stoppedSince(a.GetJobVersion()))
}

// stoppedSince reports whether the job was stopped in a version after the given one. An allocation
// that has exited keeps its version through in-place updates.
func (r *reconciler) stoppedSince(version uint64) bool {
	for v := r.Job.GetVersion(); v > version+1; v-- {
		if older := r.Version(v - 1); older == nil || older.GetStopped() {
			return older != nil
		}
	}
	return false
}

// step compares an allocation's version of its group with the current one. Allocations of a pruned or
// stopped version are always replaced.
func (r *reconciler) step(g *group, a *berthv1.Alloc) step {
	key := updateKey{g.spec.GetName(), a.GetJobVersion(), holdsFixedAddresses(g.spec, a), r.vmDefaultsKey(g.spec, a)}
	if s, ok := r.updates[key]; ok {
		return s
	}
	s := step{update: replaced}
	if old := r.Version(key.version); old != nil && !old.GetStopped() {
		before := old.GroupNamed(key.group)
		if key.holdsAddresses && old.KeepsAddresses(before) && r.Job.KeepsAddresses(g.spec) {
			before = withFixedAddresses(before, g.spec)
		}
		if key.vmDefaults != "" {
			before = r.withVMDefaults(before, g.spec, a)
		}
		s = compare(old, r.Job, before, g.spec)
	}
	if r.updates == nil {
		r.updates = map[updateKey]step{}
	}
	r.updates[key] = s
	return s
}

// compare returns how an allocation of the old version reaches the new one. It is updated in place
// if only these differ:
//
//   - The priority, pool, architectures, constraints, affinities, spreads and tolerations. They
//     select the node, which must pass the new ones.
//   - The group's count, max_parallel, gang settings, scaling bounds and disruption budget, and its
//     update, checkpoint, reschedule, restart, power and disconnect policies.
//   - The security groups, allowed addresses, limits and DSCP values of attachments, which OVN applies.
//   - Services and checks, which the agent adopts while the tasks run.
//   - A task's restart policy, kill signal and kill timeout, which the agent reads when it needs
//     them. The kill timeout of a stateful group with on_disconnect.stop_after is an exception,
//     because fencing depends on the value that the agent has (fencing.go).
//
// It is resized if the only other differences are limits, live config fields (resize.go) or fields
// that a task restart applies (restart.go).
func compare(oldJob, newJob *berthv1.Job, old, next *berthv1.Group) step {
	if old == nil || oldJob.GetType() != newJob.GetType() || !sameMeta(oldJob.GetMeta(), newJob.GetMeta()) || !proto.Equal(oldJob.GetUnixUser(), newJob.GetUnixUser()) {
		return step{update: replaced}
	}
	before, after := runtimeFields(old), runtimeFields(next)
	if !proto.Equal(oldJob.GetSession(), newJob.GetSession()) { // the task reads it when it starts
		return step{update: replaced}
	}
	if next.GetEnforceEgress() && next.BehindNAT() && !old.BehindNAT() { // the NAT router is created before the VM starts
		return step{update: replaced}
	}
	if proto.Equal(before, after) {
		return step{update: inPlace}
	}
	restarts := append(ignoreRestarts(newJob, before, after), ignoreHotplug(before, after)...)
	running := proto.CloneOf(before)
	before.Volumes, after.Volumes = keptVolumes(before, next), keptVolumes(after, old)
	if !proto.Equal(withoutLimits(before), withoutLimits(after)) {
		return step{update: replaced}
	}
	s := step{update: resized, changes: restarts}
	for i, t := range next.GetTasks() {
		changes, obstacle := jobspec.Live(running.GetTasks()[i], t, len(next.GetNetwork().GetPorts()) > 0 && next.NetworkMode() != berthv1.NetworkTenant)
		s.changes = append(s.changes, changes...)
		if obstacle != "" {
			s.update = replaced
			if jobspec.Lives(t) {
				s.obstacle = obstacle
			}
		}
	}
	return s
}

func sameMeta(a, b map[string]string) bool {
	if len(a) != len(b) {
		return false
	}
	for k, v := range a {
		if w, ok := b[k]; !ok || v != w {
			return false
		}
	}
	return true
}

// runtimeFields returns a copy of a group with only the fields that affect its running tasks.
func runtimeFields(g *berthv1.Group) *berthv1.Group {
	c := proto.Clone(g).(*berthv1.Group)
	var fence *berthv1.DisconnectPolicy
	if c.GetStateful() != nil && c.GetOnDisconnect().GetStopAfter().AsDuration() > 0 {
		fence = &berthv1.DisconnectPolicy{StopAfter: c.GetOnDisconnect().GetStopAfter()}
	}
	c.Count, c.Gang, c.Constraints, c.Affinities, c.Spreads, c.Locality = nil, false, nil, nil, nil, nil
	c.Restart, c.Reschedule, c.OnDisconnect, c.Disruption, c.Tolerations = nil, nil, fence, nil, nil
	c.Backup, c.StandbyCount, c.Power, c.EnforceDisk, c.EnforceEgress = nil, nil, nil, false, false
	c.Ephemeral, c.GangRestart, c.Checkpoint, c.MaxParallel = false, false, nil, 0
	c.Update, c.Scaling, c.Stateful, c.Services, c.TimeShare = nil, nil, nil, nil, nil
	for _, v := range c.GetVolumes() {
		if spec := v.GetPerInstance(); spec != nil {
			spec.Pool = "" // it applies only to new volumes
		}
	}
	for _, a := range c.GetNetwork().GetAttachments() {
		a.SecurityGroups, a.AllowedAddresses, a.IngressMbit, a.EgressMbit, a.Dscp = nil, nil, 0, 0, nil
	}
	for _, t := range c.GetTasks() {
		t.Constraints, t.Restart, t.KillSignal = nil, nil, ""
		if t.IsInjected() {
			t.Injected = &berthv1.Injection{}
		}
		if fence == nil {
			t.KillTimeout = nil
		}
	}
	return c
}
