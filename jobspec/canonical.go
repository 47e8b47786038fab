package jobspec

import (
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/jobspec/internal/schema"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// optionalBlocks lists the blocks that are not created by default, because their absence has a
// meaning. Each comment describes the behavior without the block.
var optionalBlocks = map[protoreflect.FullName]bool{
	"berth.v1.Task.restart":  true, // inherit from the group
	"berth.v1.Group.network": true, // no ports
	"berth.v1.Network.dns":   true, // use the node's DNS settings

	"berth.v1.PackManifest.image":   true, // nothing is built
	"berth.v1.PackManifest.network": true, // the jobs choose their networks
	"berth.v1.PackManifest.store":   true, // the data is not guarded

	"berth.v1.Job.update":             true, // replace a quarter at a time, without a deployment
	"berth.v1.Group.update":           true, // inherit from the job
	"berth.v1.Job.schedule":           true, // run on submission
	"berth.v1.Job.parameters":         true, // run on submission
	"berth.v1.Group.stateful":         true, // instances are interchangeable
	"berth.v1.Group.scaling":          true, // no scaling bounds
	"berth.v1.Group.disruption":       true, // preemption may stop all instances, and a drain a quarter at a time
	"berth.v1.Group.checkpoint":       true, // tasks get only kill_signal
	"berth.v1.Group.locality":         true, // a gang gets the smallest subtree that has room
	"berth.v1.Job.locality":           true, // as for a group
	"berth.v1.Group.backup":           true, // backups go to the node's places, on demand
	"berth.v1.Task.lifecycle":         true, // the task is a main task
	"berth.v1.TenantNetwork.physical": true, // an overlay
	"berth.v1.OVN.external":           true, // Berth runs OVN
	"berth.v1.Task.identity":          true, // no identity token
	"berth.v1.Group.mesh":             true, // no sidecar
	"berth.v1.Group.power":            true, // VMs start, and restart after a poweroff

	"berth.v1.Job.session": true, // not interactive

	"berth.v1.VM.backup": true, // no scheduled backups

	"berth.v1.NodePoolPolicy.best_effort": true, // the nodes offer nothing
	"berth.v1.NodePoolPolicy.power":       true, // the hosts stay on
	"berth.v1.NodePoolPolicy.borrow":      true, // the pool takes no machines

	"berth.v1.MetalConfig.netboot":    true, // the image is written
	"berth.v1.MetalConfig.root_disk":  true, // the only disk
	"berth.v1.MetalConfig.cloud_init": true, // only the host name is set
	"berth.v1.MetalConfig.network":    true, // DHCP on the boot interface
	"berth.v1.MetalConfig.join":       true, // the system runs no agent
	"berth.v1.MetalInterface.ip":      true, // no address
	"berth.v1.MetalBond.ip":           true,
	"berth.v1.MetalVlan.ip":           true,

	"berth.v1.ProjectTemplate.quota":          true, // the built-in one
	"berth.v1.ProjectTemplate.limits":         true,
	"berth.v1.ProjectTemplate.network":        true,
	"berth.v1.ProjectTemplate.security_group": true,
	"berth.v1.ProjectTemplate.backup":         true,
	"berth.v1.WorkloadDefaults.backup":        true, // no default policy

	"berth.v1.BGP.physical": true, // the neighbors are on the external network

	"berth.v1.UpdateStrategy.traffic": true, // canaries get no traffic

	"berth.v1.ImagePolicy.signature":       true, // the policy lacks the rule
	"berth.v1.ImagePolicy.sbom":            true,
	"berth.v1.ImagePolicy.vulnerabilities": true,

	"berth.v1.Listener.tls":   true, // plain text
	"berth.v1.Route.redirect": true, // forward
	"berth.v1.Route.rewrite":  true, // forward unchanged

	"berth.v1.Route.backend_tls": true, // plain text
	"berth.v1.Route.check":       true, // no checks

	"berth.v1.VolumeRequest.per_instance": true, // the volume must exist
	"berth.v1.Notification.mail":          true, // the notification has another type
	"berth.v1.VolumeSpec.snapshot":        true, // no scheduled snapshots
	"berth.v1.VolumeSpec.backup":          true, // no scheduled backups
	"berth.v1.VolumeManifest.snapshot":    true,
	"berth.v1.VolumeManifest.backup":      true,
	"berth.v1.StoragePool.local":          true, // the pool has another type
	"berth.v1.StoragePool.rbd":            true,
	"berth.v1.StoragePool.filesystem":     true,
	"berth.v1.StoragePool.lun":            true,
	"berth.v1.StoragePool.lvm":            true,
	"berth.v1.StoragePool.csi":            true,
}

// Canonicalize returns a copy of a valid job with defaults applied and aliases resolved. This form
// is stored, compared and scheduled. Canonicalize is idempotent, and its result is valid.
func Canonicalize(job *berthv1.Job) *berthv1.Job {
	written := job
	job = proto.CloneOf(withNetworks(job))
	for _, g := range job.GetGroups() {
		for _, t := range g.GetTasks() {
			if defaults := driverRules[t.GetDriver()].defaults; defaults != nil {
				defaults(g, t)
			}
		}
		diskVolumeDefaults(g)
	}
	gangDefaults(job)
	fill(schema.Of(job.ProtoReflect().Descriptor()), job.ProtoReflect())
	for i, g := range job.GetGroups() {
		if runsOnEveryNode(job.GetType()) {
			// These jobs run one instance per node, and instances never move to another node.
			g.Count, g.Reschedule = nil, nil
		} else {
			fillReschedule(job.GetType(), g.GetReschedule())
			g.Reschedule.MaxDelay = maxDuration(g.Reschedule.MaxDelay, g.Reschedule.Delay)
		}
		if g.Network != nil {
			g.Network.Mode = g.NetworkMode()
		}
		if g.Update == nil {
			g.Update = proto.CloneOf(job.GetUpdate())
		}
		g.Restart.MaxDelay = maxDuration(g.Restart.MaxDelay, g.Restart.Delay)
		for _, s := range g.GetServices() {
			for _, check := range s.GetChecks() {
				check.Type = checkType(check)
			}
		}
		for j, t := range g.GetTasks() {
			if driverRules[t.GetDriver()].ownKillSignal && written.Groups[i].Tasks[j].GetKillSignal() == "" {
				t.KillSignal = ""
			}
			if t.GetResources().GetCores() > 0 {
				t.Resources.CpuMilli = 0 // the default applies only to shared cores
			}
			if r := t.GetRestart(); r != nil {
				r.MaxDelay = maxDuration(r.MaxDelay, r.Delay)
			}
			normalizeConfig(t)
		}
	}
	return job
}

// withNetworks returns the job with a network block in each group that gets its own network by default. The block
// is stored, because a stored group without one is in the host's network.
func withNetworks(job *berthv1.Job) *berthv1.Job {
	lacks := func(g *berthv1.Group) bool {
		containers := g.HasContainers() && !slices.ContainsFunc(g.GetTasks(), (*berthv1.Task).HasNetworkStack)
		return g != nil && g.Network == nil && (containers || g.Mesh != nil || g.UserNamespace)
	}
	if !slices.ContainsFunc(job.GetGroups(), lacks) {
		return job
	}
	job = proto.CloneOf(job)
	for _, g := range job.GetGroups() {
		if lacks(g) {
			g.Network = &berthv1.Network{}
		}
	}
	return job
}

// fill applies defaults and resolves aliases in msg, recursively.
func fill(m *schema.Message, msg protoreflect.Message) {
	for _, f := range m.Fields {
		switch {
		case f.Kind == schema.Scalar:
			fillScalar(msg, f)
		case f.Kind != schema.Block:
		case f.List:
			list := msg.Get(f.Desc).List()
			for i := range list.Len() {
				fill(f.Message(), list.Get(i).Message())
			}
		case msg.Has(f.Desc) || !optionalBlocks[f.Desc.FullName()]:
			fill(f.Message(), msg.Mutable(f.Desc).Message())
		}
	}
}

func fillScalar(msg protoreflect.Message, f *schema.Field) {
	if !msg.Has(f.Desc) {
		if f.Default.IsValid() {
			setCopy(msg, f)
		}
		return
	}
	if f.Aliases == nil {
		return
	}
	if !f.List {
		if canonical, ok := f.Aliases[msg.Get(f.Desc).String()]; ok {
			msg.Set(f.Desc, protoreflect.ValueOfString(canonical))
		}
		return
	}
	list, seen := msg.Mutable(f.Desc).List(), map[string]bool{}
	n := 0
	for i := range list.Len() {
		s := list.Get(i).String()
		if canonical, ok := f.Aliases[s]; ok {
			s = canonical
		}
		if !seen[s] {
			seen[s] = true
			list.Set(n, protoreflect.ValueOfString(s))
			n++
		}
	}
	list.Truncate(n)
}

// setCopy sets a field to its default. Messages and lists are copied, because the schema's values
// are shared.
func setCopy(msg protoreflect.Message, f *schema.Field) {
	switch {
	case f.List:
		list, defaults := msg.Mutable(f.Desc).List(), f.Default.List()
		for i := range defaults.Len() {
			list.Append(defaults.Get(i))
		}
	case f.Desc.Kind() == protoreflect.MessageKind:
		msg.Set(f.Desc, protoreflect.ValueOfMessage(proto.Clone(f.Default.Message().Interface()).ProtoReflect()))
	default:
		msg.Set(f.Desc, f.Default)
	}
}

// maxDuration returns the longer duration. It raises a default max_delay to the initial delay.
func maxDuration(a, b *durationpb.Duration) *durationpb.Duration {
	if b.AsDuration() > a.AsDuration() {
		return proto.CloneOf(b)
	}
	return a
}

// batchAttempts is the default number of times that a batch job is rescheduled per interval.
const batchAttempts = 1

// fillReschedule applies the defaults that depend on the job type: services are rescheduled
// without limit, batch jobs once.
func fillReschedule(t berthv1.Job_Type, p *berthv1.ReschedulePolicy) {
	if p.Unlimited == nil {
		p.Unlimited = proto.Bool(t == berthv1.Job_service && p.Attempts == nil)
	}
	if p.Attempts == nil && !p.GetUnlimited() {
		p.Attempts = proto.Uint32(batchAttempts)
	}
}

// normalizeConfig rewrites a known driver's config with proto field names and units. Other configs
// are left unchanged.
func normalizeConfig(t *berthv1.Task) {
	if config := configOf(t); config != nil && t.GetConfig() != nil {
		t.Config = structOf(config.ProtoReflect())
	}
}
