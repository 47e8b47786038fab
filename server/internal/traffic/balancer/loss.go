package balancer

import (
	"fmt"

	"github.com/berthd/berth/internal/fleet/failure"
	"github.com/berthd/berth/internal/network/tenantnet"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/workload/owned"
)

// Losses finds the load balancers that stop serving. One that only loses a replica survives.
var Losses = feature.LossSource{Owners: []string{traffickind.LoadBalancer.Name}, Prepare: func(view *state.View) func(*feature.Loss) {
	byNode := map[string][]*balancer{}
	for r := range view.Resources(traffickind.LoadBalancer.Name, "") {
		b := &balancer{view: view, r: r, details: traffickind.LoadBalancerStatus(r), job: owned.Job(view, r, tenantnet.LoadBalancerName(r.GetName()))}
		for _, replica := range b.replicas() {
			byNode[replica.GetNodeId()] = append(byNode[replica.GetNodeId()], b)
		}
	}
	return func(l *feature.Loss) {
		seen := map[*balancer]bool{}
		for _, n := range l.Nodes {
			for _, b := range byNode[n.GetId()] {
				if l.Instances != nil && !seen[b] {
					seen[b] = true
					b.addImpact(l)
				}
			}
		}
	}
}}

func (b *balancer) addImpact(l *feature.Loss) {
	var serving, restarted int
	var cause string
	for _, r := range b.replicas() {
		switch why, displaced := l.Instances[r.GetId()]; {
		case displaced && why == "":
			restarted++
		case displaced:
			cause = why
		case r.ready && r.Wanted() && l.Spares(r.GetNodeId()) && (b.details.GetAnnounced() == nil || b.announceable(r.node) > 0):
			serving++
		}
	}
	subject := fmt.Sprintf("%s %s/%s", b.r.GetKind(), b.r.GetNamespace(), b.r.GetName())
	impact := &berthv1.FailureImpact{Verdict: failure.Fails, Kind: b.r.GetKind(), Namespace: b.r.GetNamespace(), Name: b.r.GetName(), Cause: cause}
	switch {
	case restarted == 0 && cause == "": // the replica was stopping
		return
	case serving+restarted == 0:
		impact.Summary, impact.Reason = subject+" stops", "no other replica can take its address, and no other node can run one"
		impact.Remedy = "add a node with HAProxy and free capacity to its node pool"
	case b.details.GetAnnounced() == nil && b.details.GetNetwork() == "":
		impact.Cause, impact.Summary, impact.Reason = failure.Network, subject+" loses an address", "its replicas listen on their nodes' addresses"
		if impact.Remedy = "give it an address_pool"; serving > 0 {
			impact.Verdict = failure.Survives
		}
	case cause != "":
		impact.Verdict, impact.Summary, impact.Reason = failure.Survives, subject+" keeps serving with fewer replicas", "no other node can run one"
	default:
		return
	}
	l.Add(impact)
}
