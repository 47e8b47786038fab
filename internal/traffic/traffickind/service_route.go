package traffickind

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/berthd/berth/internal/core/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// maxServiceRoutes limits the routes of one service_route, which every caller's sidecar holds.
const maxServiceRoutes = 20

// ServiceRoute is the kind "service_route".
var ServiceRoute = &resource.Kind[*berthv1.ServiceRoute]{
	Info: resource.Info{
		Name: "service_route", Description: "Timeouts, retries and subsets for the mesh's calls of the service of the same name.",
		Scope: resource.Namespaced, Since: 3, Read: "read", Write: "network",
	},
	Example: &berthv1.ServiceRoute{Routes: []*berthv1.Route{{EjectAfter: 5, Backends: []*berthv1.RouteBackend{
		{Service: "api", Tag: "v1", Weight: new(uint32(9))}, {Service: "api", Tag: "v2", Weight: new(uint32(1))},
	}}}},
	Validate: validateServiceRoute,
	Columns: []resource.Column[*berthv1.ServiceRoute]{
		{Title: "routes", Value: func(s *berthv1.ServiceRoute) string { return fmt.Sprint(len(s.GetRoutes())) }},
		{Title: "services", Value: func(s *berthv1.ServiceRoute) string {
			return resource.Abridge(RoutedServices(&berthv1.LoadBalancer{Listeners: []*berthv1.Listener{{Routes: s.GetRoutes()}}}))
		}},
	},
}

// DefaultRoute returns a route to a service, with all defaults.
func DefaultRoute(service string) *berthv1.Route {
	r := proto.CloneOf(routeDefaults)
	r.Service = service
	return r
}

func validateServiceRoute(s *berthv1.ServiceRoute) error {
	for i, r := range s.GetRoutes() {
		at := fmt.Sprintf("routes[%d].", i)
		if name := firstSet(r, []protoreflect.Name{"backend_protocol", "proxy_protocol", "drain_timeout", "backend_tls", "check"}); name != "" {
			return resource.Invalid(at+name, "%s has no effect in the mesh", name).WithRemedy("remove it")
		}
		if j := slices.IndexFunc(r.GetBackends(), func(b *berthv1.RouteBackend) bool { return len(b.GetAddresses()) > 0 }); j >= 0 {
			return resource.Invalid(fmt.Sprintf("%sbackends[%d].addresses", at, j), "a fixed address has no identity").WithRemedy("route to the mesh_service of a load balancer that forwards to it")
		}
	}
	return cmp.Or(resource.CheckLength("routes", len(s.GetRoutes()), maxServiceRoutes), validateRoutes("", &berthv1.Listener{Routes: s.GetRoutes()}))
}
