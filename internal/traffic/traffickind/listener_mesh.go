package traffickind

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/internal/core/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// ParseSource parses an entry of Listener.allow_from.
func ParseSource(text string) (netip.Prefix, error) {
	p, err := netip.ParsePrefix(text)
	if a, addrErr := netip.ParseAddr(text); addrErr == nil && a.Zone() == "" {
		p, err = netip.PrefixFrom(a, a.BitLen()), nil
	}
	if err != nil || p != p.Masked() || p.Addr().Is4In6() {
		return p, fmt.Errorf("invalid address or CIDR %.80q", text)
	}
	return p, nil
}

// validateGateway checks the fields with which a listener connects the mesh to other workloads.
func validateGateway(at string, lb *berthv1.LoadBalancer, l *berthv1.Listener) error {
	if err := resource.CheckList(at+"allow_from", l.GetAllowFrom(), maxAddresses, `use "192.0.2.7" or "192.0.2.0/24"`, resource.Parses(ParseSource)); err != nil {
		return err
	}
	name, field := l.GetMeshService(), at+"mesh_service"
	first := slices.IndexFunc(lb.GetListeners(), func(o *berthv1.Listener) bool { return o.GetMeshService() == name })
	switch {
	case name == "":
		return nil
	case !resource.ValidName.MatchString(name) || len(name) > 63 || strings.Trim(name, "-") != name:
		return resource.Invalid(field, "invalid service name %.80q", name).WithRemedy("use at most 63 lower-case letters, digits and hyphens")
	case lb.GetListeners()[first] != l:
		return resource.Invalid(field, "listener %.80q already provides service %q", lb.GetListeners()[first].GetName(), name)
	case slices.Contains(RoutedServices(lb), name):
		return resource.Invalid(field, "the load balancer would forward to its own service %q", name).WithRemedy("use another name for one of the services")
	case l.GetTls() != nil || l.GetAcceptProxy() || protocolOf(l) == "tls":
		return resource.Invalid(field, "a listener with mesh_service accepts only the mesh's TLS").WithRemedy(`remove tls and accept_proxy, and use the protocol "http" or "tcp"`)
	case len(l.GetAllowFrom()) > 0 || l.GetMaxClientConnections() > 0:
		return resource.Invalid(field, "the mesh identifies callers by certificate, not by address").WithRemedy("remove allow_from and max_client_connections, and write a service_policy")
	}
	return nil
}

// EjectionTime returns how long a route ejects an instance.
func EjectionTime(r *berthv1.Route) time.Duration {
	return cmp.Or(r.GetEjectFor().AsDuration(), 30*time.Second)
}

func validateEjection(field string, r *berthv1.Route) error {
	switch d := r.GetEjectFor(); {
	case d == nil:
	case r.GetEjectAfter() == 0:
		return resource.Invalid(field, "eject_for has no effect without eject_after").WithRemedy("set eject_after")
	case d.AsDuration() < time.Second || d.AsDuration() > time.Hour:
		return resource.Invalid(field, "%s is not between 1s and 1h", d.AsDuration())
	}
	return nil
}
