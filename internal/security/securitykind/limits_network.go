package securitykind

import (
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// networkVF is the entry of Limits.network_modes, and the kind of device, for SR-IOV virtual functions.
const networkVF = "vf"

var grantableNetwork = resource.Pattern(`^(all|none|bridge|vf|cni/[A-Za-z0-9][\w.-]*)$`)

// NetworkRights decides how the jobs that one caller submits to a namespace connect.
type NetworkRights struct {
	// Limits are those that apply to the caller. They may be nil.
	Limits *berthv1.Limits
	// Tenant is set if the caller lacks the capability cluster-write.
	Tenant bool
	// Confined is set for a tenant, and for a project of a secured cluster, whose members can run commands in an operator's job.
	Confined bool
	// DefaultNetwork is the tenant network that the namespace's workloads join, or "".
	DefaultNetwork string
}

// Confines reports whether the egress policy applies to what a caller submits to a namespace, which may be nil.
// get returns a stored resource, or nil.
func Confines(get func(*berthv1.ResourceRef) *berthv1.Resource, ns *berthv1.Namespace, tenant bool) bool {
	project := ns.GetTemplate() != "" || len(ns.GetMembers()) > 0
	return tenant || project && get(EgressPolicyRef()) != nil
}

// GrantsHost reports whether the caller may use the network mode "host".
func (r NetworkRights) GrantsHost() bool {
	return r.Limits.GetHostNetwork() || !r.Tenant && (r.Limits == nil || r.Limits.HostNetwork == nil)
}

func (r NetworkRights) grants(mode string) bool {
	return !r.Tenant || slices.Contains(r.Limits.GetNetworkModes(), mode) || slices.Contains(r.Limits.GetNetworkModes(), "all")
}

// onHost reports whether a group's programs would run in the node's network. The mock driver runs none, and an
// injected task is the operator's.
func onHost(g *berthv1.Group) bool {
	return g.UsesHostNetwork() && slices.ContainsFunc(g.GetTasks(), func(t *berthv1.Task) bool { return t.GetDriver() != "mock" && !t.IsInjected() })
}

func choosesMode(g *berthv1.Group) bool {
	return g.GetNetwork().GetMode() != "" || len(g.GetNetwork().GetAttachments()) > 0
}

// DefaultModes returns a job as it was sent, in which a confined caller's groups without a mode are on the bridge. A
// stored group stays in the host's network while the caller may use that. It does not modify its arguments.
func (r NetworkRights) DefaultModes(sent, stored *berthv1.Job) *berthv1.Job {
	moves := func(g *berthv1.Group) bool {
		old := stored.GroupNamed(g.GetName())
		stays := old != nil && onHost(old) && r.GrantsHost()
		return !choosesMode(g) && onHost(g) && !stays && !slices.ContainsFunc(g.GetTasks(), (*berthv1.Task).HasNetworkStack)
	}
	if !r.Confined || !slices.ContainsFunc(sent.GetGroups(), moves) {
		return sent
	}
	job := proto.CloneOf(sent)
	for _, g := range job.GetGroups() {
		if moves(g) {
			if g.Network == nil {
				g.Network = &berthv1.Network{}
			}
			g.Network.Mode = berthv1.NetworkBridge
		}
	}
	return job
}

// KeepHostNetwork removes the default network from the containers of a canonical job that are stored without one, which
// means the host's, if the caller may use that. They could depend on ports that they have not declared.
func (r NetworkRights) KeepHostNetwork(job, sent, stored *berthv1.Job) (warnings []string) {
	for _, g := range job.GetGroups() {
		old := stored.GroupNamed(g.GetName())
		if old == nil || old.GetNetwork() != nil || !old.HasContainers() || !g.HasContainers() || !r.GrantsHost() ||
			sent.GroupNamed(g.GetName()).GetNetwork() != nil || g.GetMesh() != nil || g.GetUserNamespace() {
			continue
		}
		g.Network = nil
		warnings = append(warnings, fmt.Sprintf(`group %q stays in the host's network; to give it its own, add network { mode = "bridge" } with its ports`, g.GetName()))
	}
	return warnings
}

// NeedsEgress reports whether enforce_egress has an effect on a group.
func NeedsEgress(g *berthv1.Group) bool {
	mode := g.NetworkMode()
	return g.MetalTask() == nil && (mode == berthv1.NetworkBridge || mode == berthv1.NetworkTenant || g.BehindNAT())
}

// EnforceEgress returns a canonical job whose groups have enforce_egress if the caller is confined, or if the stored job
// has it: an operator's change of a tenant's job widens nothing. It does not modify its arguments.
func (r NetworkRights) EnforceEgress(job, stored *berthv1.Job) *berthv1.Job {
	lacks := func(g *berthv1.Group) bool { return NeedsEgress(g) && !g.GetEnforceEgress() }
	if !r.Confined && !slices.ContainsFunc(stored.GetGroups(), (*berthv1.Group).GetEnforceEgress) || !slices.ContainsFunc(job.GetGroups(), lacks) {
		return job
	}
	job = proto.CloneOf(job)
	for _, g := range job.GetGroups() {
		g.EnforceEgress = g.GetEnforceEgress() || NeedsEgress(g)
	}
	return job
}

// Check refuses the ways of connecting that need an operator's grant, unless the limits give it.
func (r NetworkRights) Check(job, stored *berthv1.Job) error {
	var found []*problem.Error
	for _, g := range job.GetGroups() {
		refuse := func(field, what, alternative, grant string) {
			found = append(found, problem.New(problem.Denied, "job.groups["+g.GetName()+"]."+field, "namespace %q does not allow %s", job.GetNamespace(), what).
				WithRemedy("%s, or ask an operator to set %s in the namespace's limits", alternative, grant))
		}
		grant := func(mode string) string { return fmt.Sprintf("network_modes = [%q]", mode) }
		switch mode := g.NetworkMode(); {
		case onHost(g) && r.Tenant && !r.GrantsHost():
			alternative := "submit the job without that mode"
			if slices.ContainsFunc(g.GetTasks(), (*berthv1.Task).HasNetworkStack) {
				alternative = "move the VM to a group of its own"
			}
			refuse("network.mode", `the network mode "host"`, alternative, "host_network = true")
		case strings.HasPrefix(mode, berthv1.NetworkCNIPrefix) && !r.grants(mode):
			refuse("network.mode", fmt.Sprintf("the network mode %q", mode), "remove mode", grant(mode))
		case r.leavesNetwork(g, stored.GroupNamed(g.GetName())):
			refuse("network.mode", fmt.Sprintf("the node's bridge or NAT, which are outside its network %q", r.DefaultNetwork),
				"remove the mode or the NAT interface to join that network", grant(berthv1.NetworkBridge))
		}
		for _, t := range g.GetTasks() {
			if usesVF(t) && !r.grants(networkVF) {
				refuse("tasks["+t.GetName()+"].resources.devices", "virtual functions, which connect to a physical network", "remove the device", grant(networkVF))
			}
		}
	}
	return problem.Join(problem.Denied, "the job exceeds several limits", found)
}

// CheckInjection refuses an injected task that would take a VM with enforce_egress from behind its NAT router.
func CheckInjection(job *berthv1.Job) error {
	for _, g := range job.GetGroups() {
		if g.GetEnforceEgress() && g.UsesHostNetwork() && slices.ContainsFunc(g.GetTasks(), (*berthv1.Task).HasNetworkStack) {
			return problem.New(problem.Denied, "job.groups["+g.GetName()+"].tasks", "another task would move the VM to the host's network, where the egress policy does not apply").
				WithRemedy("exclude the VM's job from the sidecar")
		}
	}
	return nil
}

// usesVF reports whether a task requests an SR-IOV virtual function.
func usesVF(t *berthv1.Task) bool {
	return slices.ContainsFunc(t.GetResources().GetDevices(), func(d *berthv1.DeviceAsk) bool { return d.GetKind() == networkVF })
}

// leavesNetwork reports whether a group avoids the default network, and so its security groups, without a grant.
// A stored group that is already outside may stay there.
func (r NetworkRights) leavesNetwork(g, stored *berthv1.Group) bool {
	outside := func(g *berthv1.Group) bool {
		return g.NetworkMode() == berthv1.NetworkBridge || g.BehindNAT() && !isOffline(g)
	}
	return r.DefaultNetwork != "" && outside(g) && !r.grants(berthv1.NetworkBridge) && !r.GrantsHost() &&
		(stored == nil || !outside(stored) && !onHost(stored))
}

// isOffline reports whether all links of a group's VM are down. Only another version of the job can bring one up.
func isOffline(g *berthv1.Group) bool {
	nics := g.GetTasks()[0].GetConfig().GetFields()["nics"].GetListValue().GetValues()
	return len(nics) > 0 && !slices.ContainsFunc(nics, func(nic *structpb.Value) bool {
		link, isSet := nic.GetStructValue().GetFields()["link"].GetKind().(*structpb.Value_BoolValue)
		return !isSet || link.BoolValue
	})
}

func validateNetworkModes(l *berthv1.Limits) error {
	for _, mode := range l.GetNetworkModes() {
		if !grantableNetwork.MatchString(mode) {
			return resource.Invalid("network_modes", "invalid network mode %.80q", mode).
				WithRemedy(`use "bridge", "cni/NAME", "vf", "all" or "none"; host_network grants the mode "host"`)
		}
	}
	return nil
}
