package balancer

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/engine/haproxy"
	"github.com/berthd/berth/internal/lib/distro"
	"github.com/berthd/berth/internal/traffic/traffickind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// replica is an allocation of the job that may still run.
type replica struct {
	*berthv1.Alloc
	node  *berthv1.Node
	ready bool
}

func (r replica) stopping() bool {
	return !r.Wanted() && r.GetStatus() == berthv1.Alloc_running && reachable(r.node)
}

// replicas returns the replicas by index.
func (b *balancer) replicas() (replicas []replica) {
	if b.job == nil {
		return nil
	}
	for a := range b.view.AllocsByJob(b.job.GetNamespace(), b.job.GetName()) {
		if a.Terminal() {
			continue
		}
		r := replica{Alloc: a, node: b.view.Node(a.GetNodeId())}
		for instance := range b.view.ServicesOfAlloc(a.GetId()) {
			r.ready = instance.GetReady() && reachable(r.node)
		}
		replicas = append(replicas, r)
	}
	slices.SortStableFunc(replicas, func(x, y replica) int { return cmp.Compare(x.GetIndex(), y.GetIndex()) })
	return replicas
}

// blocksDrain returns a replica on a draining node that has no node to move to, if another replica
// can serve in its place. The scheduler would leave it running until the drain's deadline.
func (b *balancer) blocksDrain(replicas []replica) *berthv1.Alloc {
	i := slices.IndexFunc(replicas, func(r replica) bool { return r.Wanted() && r.node.GetDrain() != nil })
	if i < 0 || !slices.ContainsFunc(replicas, func(r replica) bool { return r.ready && r.node.GetDrain() == nil }) ||
		slices.ContainsFunc(replicas, replica.stopping) {
		return nil
	}
	free := func(node *berthv1.Node) bool {
		return usable(node) && !slices.ContainsFunc(replicas, func(r replica) bool { return r.GetNodeId() == node.GetId() })
	}
	if b.candidates(b.details.GetNetwork(), 1, free) > 0 {
		return nil
	}
	return replicas[i].Alloc
}

// describe fills in the details, and returns the nodes that need the resource.
func (b *balancer) describe(replicas []replica) (nodeIDs []string) {
	d := b.details
	d.Job, d.Replicas, d.ReadyReplicas, d.Notes = b.job.GetName(), b.job.GroupNamed(group).GetCount(), 0, append(b.serviceNotes(), checkNotes(replicas)...)
	for _, r := range replicas {
		if nodeIDs = append(nodeIDs, r.GetNodeId()); r.ready {
			d.ReadyReplicas++
		}
	}
	d.Addresses = b.addresses(replicas)
	d.Urls = urls(b.spec, d.GetAddresses())
	return nodeIDs
}

// addresses returns the addresses at which clients reach the load balancer.
func (b *balancer) addresses(replicas []replica) (addresses []string) {
	if a := b.details.GetAnnounced(); a != nil {
		return traffickind.AnnouncedAddresses(a)
	}
	if addresses = b.tenantAddresses(); b.stored(frontsOf(b.r)[virtualFront]) != nil {
		return addresses
	}
	for _, r := range replicas {
		switch {
		case !r.Wanted() || !reachable(r.node):
		case b.details.GetNetwork() == "":
			addresses = append(addresses, r.node.GetAddress())
		default:
			for _, grant := range r.GetAssignment().GetAttachments() {
				for _, ip := range grant.IPs() {
					addresses = append(addresses, ip.String())
				}
			}
		}
	}
	return addresses
}

// urls returns one URL for each listener and host. A route without a host uses the first address.
func urls(spec *berthv1.LoadBalancer, addresses []string) (all []string) {
	for _, l := range spec.GetListeners() {
		if l.GetMeshService() != "" {
			continue
		}
		scheme := l.GetProtocol()
		if l.GetTls() != nil {
			scheme = map[string]string{"http": "https", "tcp": "tls"}[scheme]
		}
		for _, r := range l.GetRoutes() {
			host := cmp.Or(r.GetHost(), cmp.Or(addresses...))
			url := scheme + "://" + net.JoinHostPort(host, fmt.Sprint(l.GetPort()))
			url = strings.TrimSuffix(url, map[string]string{"http": ":80", "https": ":443"}[scheme])
			if host != "" && !slices.Contains(all, url) {
				all = append(all, url)
			}
		}
	}
	return all
}

// replicaProblem describes why the replicas do not serve the spec, or returns "". With the default
// number of replicas, a missing one that cannot be placed is only a note.
func (b *balancer) replicaProblem(replicas []replica, healthOf func(*state.View, *berthv1.Job) *berthv1.JobHealth) string {
	if b.job == nil {
		return "the replicas' job does not exist"
	}
	var current, wanted uint32
	for _, r := range replicas {
		if !r.Wanted() || !reachable(r.node) {
			continue
		}
		for _, task := range r.GetTasks() {
			if rejection := haproxy.Rejection(task); rejection != "" {
				return fmt.Sprintf("the replica on %s rejected the configuration: %s", r.GetNodeName(), rejection)
			}
		}
		if wanted++; r.ready && r.GetJobVersion() == b.job.GetVersion() {
			current++
		}
	}
	if current >= b.details.GetReplicas() {
		return ""
	}
	health := healthOf(b.view, b.job)
	cause := cmp.Or(health.GetReasonMention().GetAnonymous(), health.GetReason(), "updating")
	if len(replicas) == 0 && b.view.NodeCount() > 0 && b.candidates("", 1, reachable) == 0 {
		cause = fmt.Sprintf("no reachable node in pool %q has HAProxy; install the package haproxy (2.6 or later): on the nodes, %s", b.spec.GetNodePool(), distro.RemoteRemedy(distro.HAProxy))
	}
	text := fmt.Sprintf("%d of %d replicas are ready: %s", current, b.details.GetReplicas(), cause)
	if b.spec.GetReplicas() == 0 && current > 0 && current == wanted && health.GetState() == berthv1.JobDegraded {
		b.details.Notes = append(b.details.Notes, text)
		return ""
	}
	return text
}

// reasonOf returns an error, which may be nil, as a status reason.
func reasonOf(err error) string {
	if err == nil {
		return ""
	}
	p := problem.From(err)
	if len(p.Causes) > 0 {
		p = p.Causes[0]
	}
	return strings.TrimSuffix(p.Reason+"; "+p.Remedy, "; ")
}
