package balancer

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// Tracer evaluates the rules of a namespace's tenant networks for a connection.
type Tracer func(view *state.View, namespace string, q *berthv1.TraceConnectionRequest) (*berthv1.TraceConnectionResponse, error)

// securityProblem describes a backend whose security groups all refuse the replicas, or returns "". If
// only some instances refuse them, as during an update that corrects the groups, it adds a note.
func (b *balancer) securityProblem(replicas []replica, trace Tracer) string {
	i := slices.IndexFunc(replicas, func(r replica) bool { return r.ready })
	if i < 0 || b.details.GetNetwork() == "" {
		return ""
	}
	var note string
	refusals := map[string]string{} // routes often share a backend
	for _, l := range b.spec.GetListeners() {
		for _, route := range l.GetRoutes() {
			for _, backend := range traffickind.RouteBackends(route) {
				refusal, accepted := "", false
				for _, to := range b.samples(backend) {
					key := to.String() + transport(l)
					why, known := refusals[key]
					if !known {
						why = b.refusal(replicas[i], to, transport(l), trace)
						refusals[key] = why
					}
					refusal, accepted = cmp.Or(refusal, why), accepted || why == ""
				}
				if refusal != "" && !accepted {
					return refusal
				}
				note = cmp.Or(note, refusal)
			}
		}
	}
	if note != "" {
		b.details.Notes = append(b.details.Notes, note)
	}
	return ""
}

// samples returns a backend's fixed addresses, or one instance of each version of each group.
func (b *balancer) samples(backend *berthv1.RouteBackend) (all []netip.AddrPort) {
	if backend.GetWeight() == 0 {
		return nil
	}
	if backend.GetService() == "" {
		for _, text := range backend.GetAddresses() {
			to, _ := netip.ParseAddrPort(text) // it was validated
			all = append(all, to)
		}
		return all
	}
	type version struct {
		job, group string
		number     uint64
	}
	seen := map[version]bool{}
	for i := range b.view.ServiceInstances(b.r.GetNamespace(), backend.GetService()) {
		v := version{i.GetJob(), i.GetGroup(), i.GetJobVersion()}
		n := slices.IndexFunc(i.GetAddresses(), func(a *berthv1.TenantAddress) bool { return a.GetNetwork() == b.details.GetNetwork() })
		if seen[v] || n < 0 || backend.GetTag() != "" && !slices.Contains(i.GetTags(), backend.GetTag()) {
			continue
		}
		if a, err := netip.ParseAddr(i.GetAddresses()[n].GetAddress()); err == nil {
			seen[v], all = true, append(all, netip.AddrPortFrom(a, uint16(i.GetPort())))
		}
	}
	return all
}

// refusal describes why an instance's security groups refuse a replica, or returns "".
func (b *balancer) refusal(from replica, to netip.AddrPort, protocol string, trace Tracer) string {
	namespace, network := b.r.GetNamespace(), b.details.GetNetwork()
	port := b.view.PortAt(namespace, network, to.Addr())
	if len(port.GetHolders()) == 0 || len(b.view.AttachOf(port).GetSecurityGroups()) == 0 {
		return ""
	}
	result, err := trace(b.view, namespace, &berthv1.TraceConnectionRequest{
		Network: network, From: fmt.Sprintf("%s.%s[%d]", from.GetJob(), group, from.GetIndex()), To: to.Addr().String(), Port: fmt.Sprint(to.Port(), "/", protocol),
	})
	steps := result.GetSteps()
	if err != nil || result.GetAllowed() || len(steps) == 0 { // an error is no evidence of a refusal
		return ""
	}
	return fmt.Sprintf("the replicas cannot reach %s.%s: %s; allow the port from %q",
		port.GetJob(), port.GetGroup(), steps[len(steps)-1].GetReason(), traffickind.LoadBalancer.Name+":"+b.r.GetName())
}
