package resource

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/internal/tenantnet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Limits of one load balancer.
const (
	maxListeners = 16
	maxRoutes    = 100 // of all listeners together
	maxBackends  = 16  // of one route
	maxAddresses = 64  // of one backend
	maxHeaders   = 16  // of one map
	maxSecrets   = 32  // of all listeners together
)

// acmePort is the port on which ACME servers validate HTTP-01 challenges.
const acmePort = 80

// LoadBalancer is the kind "load_balancer".
var LoadBalancer = &Kind[*berthv1.LoadBalancer]{
	Info: Info{
		Name: "load_balancer", Description: "HAProxy replicas that route connections and requests to services.",
		Scope: Namespaced, Since: 3, Read: "read", Write: "network", Controllers: []string{"load_balancer"},
		Order: AfterJobs, Implicit: []Ref{{"address_pool", DefaultAddressPool}},
		Addressing: &Addressing{Sources: []string{"network", "external_network", "address_pool"}, Held: loadBalancerAddresses},
		Health:     loadBalancerHealth, Settles: true, // the replicas may yet reject the configuration
		Generated: func(r *berthv1.Resource) (names []string) {
			for _, c := range LoadBalancerStatus(r).GetCertificates() {
				names = append(names, c.GetVariable())
			}
			return names
		},
	},
	Example: &berthv1.LoadBalancer{Listeners: []*berthv1.Listener{
		{Name: "http", Port: 8080, Routes: []*berthv1.Route{{Host: "shop.example.com", Service: "web"}}},
	}},
	Validate: validateLoadBalancer,
	Needs:    loadBalancerNeeds,
	Variables: func(lb *berthv1.LoadBalancer) (all []Variable) {
		for _, name := range TLSSecrets(lb) {
			all = append(all, Variable{Name: name})
		}
		return all
	},
	Refs: func(lb *berthv1.LoadBalancer) []Ref {
		return slices.Concat(refsTo("network", lb.GetNetwork()), refsTo("external_network", lb.GetExternalNetwork()), refsTo("address_pool", lb.GetAddressPool()),
			refsTo("acme_issuer", IssuerOf(lb)))
	},
	Columns: []Column[*berthv1.LoadBalancer]{
		{"services", func(lb *berthv1.LoadBalancer) string { return abridge(RoutedServices(lb)) }},
	},
	Details: []Detail{{"addresses", "addresses"}, {"urls", "urls"}},
}

// drainTimeout decodes the spec, so a literal would be an initialization cycle.
func init() { LoadBalancer.Frontend = &Frontend{DrainTimeout: drainTimeout} }

// drainTimeout returns the longest timeout of the routes to some services, or 0 if there is no route.
func drainTimeout(r *berthv1.Resource, services map[string]bool) (timeout time.Duration) {
	for _, l := range LoadBalancer.Spec(r).GetListeners() {
		for _, route := range l.GetRoutes() {
			if slices.ContainsFunc(RouteBackends(route), func(b *berthv1.RouteBackend) bool { return services[b.GetService()] }) {
				timeout = max(timeout, route.GetDrainTimeout().AsDuration())
			}
		}
	}
	return timeout
}

// loadBalancerNeeds returns the capabilities to run the replicas, and to use the listeners' keys.
func loadBalancerNeeds(lb *berthv1.LoadBalancer) []Need {
	needs := []Need{{Capability: "submit"}}
	for _, l := range lb.GetListeners() {
		if len(l.GetTls().GetSecrets()) > 0 {
			needs = append(needs, Need{"secret-read", "listeners[" + l.GetName() + "].tls.secrets"})
		}
	}
	if len(BackendSecrets(lb)) > 0 {
		needs = append(needs, Need{"secret-read", "listeners.routes.backend_tls.secret"})
	}
	return needs
}

// LoadBalancerStatus returns the details of a load balancer's status. It is empty if r is nil.
func LoadBalancerStatus(r *berthv1.Resource) *berthv1.LoadBalancerStatus {
	status := &berthv1.LoadBalancerStatus{}
	if details := r.GetStatus().GetDetails(); details != nil {
		_ = decode(details, status, true) // a controller encoded it
	}
	return status
}

// loadBalancerHealth lists the first URLs, the addresses that they do not show, and the notes.
func loadBalancerHealth(r *berthv1.Resource) Health {
	const shown = 3
	s := LoadBalancerStatus(r)
	text := strings.Join(s.GetUrls()[:min(len(s.GetUrls()), shown)], " ")
	if more := len(s.GetUrls()) - shown; more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	if addresses := s.GetAddresses(); len(addresses) > 1 || len(addresses) == 1 && !strings.Contains(text, addresses[0]) {
		text += " (" + strings.Join(addresses, ", ") + ")"
	}
	return Health{Summary: strings.Join(append([]string{text}, s.GetNotes()...), "; ")}
}

// RouteBackends returns a route's backends, including the one that the shorthand service stands for.
func RouteBackends(r *berthv1.Route) []*berthv1.RouteBackend {
	if r.GetService() != "" {
		return []*berthv1.RouteBackend{{Service: r.GetService(), Weight: new(uint32(1))}}
	}
	return r.GetBackends()
}

// RoutedServices returns the sorted names of the services that a load balancer forwards to.
func RoutedServices(lb *berthv1.LoadBalancer) (names []string) {
	for _, l := range lb.GetListeners() {
		for _, r := range l.GetRoutes() {
			for _, b := range RouteBackends(r) {
				if b.GetService() != "" {
					names = append(names, b.GetService())
				}
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// RoutedHosts returns the sorted hosts of a listener's routes.
func RoutedHosts(l *berthv1.Listener) (hosts []string) {
	for _, r := range l.GetRoutes() {
		if r.GetHost() != "" {
			hosts = append(hosts, r.GetHost())
		}
	}
	slices.Sort(hosts)
	return slices.Compact(hosts)
}

// abridge joins the first values of a list.
func abridge(values []string) string {
	const shown = 4
	if len(values) > shown {
		return fmt.Sprintf("%s and %d more", join(values[:shown]), len(values)-shown)
	}
	return join(values)
}

func validateLoadBalancer(lb *berthv1.LoadBalancer) error {
	if err := cmp.Or(
		checkOptionalName("network", lb.GetNetwork()), checkOptionalName("external_network", lb.GetExternalNetwork()),
		checkOptionalName("address_pool", lb.GetAddressPool()), checkLength("listeners", len(lb.GetListeners()), maxListeners), validateReplicas(lb),
		checkOnePerFamily("virtual_addresses", lb.GetVirtualAddresses()), validateFrontAddresses(lb),
	); err != nil {
		return err
	}
	if lb.GetAddressPool() != "" && cmp.Or(lb.GetNetwork(), lb.GetExternalNetwork()) != "" {
		return invalid("address_pool", "a load balancer on a tenant network gets its address from an external network").
			WithRemedy("remove address_pool, or network and external_network")
	}
	routes, acme := 0, slices.ContainsFunc(lb.GetListeners(), func(l *berthv1.Listener) bool { return l.GetTls().GetAcme() })
	for i, l := range lb.GetListeners() {
		at := fmt.Sprintf("listeners[%.64s].", l.GetName())
		if routes += len(l.GetRoutes()); routes > maxRoutes {
			return invalid(at+"routes", "a load balancer has at most %d routes", maxRoutes).WithRemedy("split it into several load balancers")
		}
		for _, earlier := range lb.GetListeners()[:i] {
			if earlier.GetName() == l.GetName() {
				return invalid(at+"name", "two listeners are named %.80q", l.GetName())
			}
			if earlier.GetPort() == l.GetPort() && IsUDP(earlier) == IsUDP(l) {
				return invalid(at+"port", "listener %q already uses port %d", earlier.GetName(), l.GetPort()).WithRemedy("put all routes of a port in one listener")
			}
		}
		if acme && l.GetPort() == acmePort && !IsUDP(l) && (protocolOf(l) != "http" || l.GetTls() != nil) {
			return invalid(at+"port", "ACME needs port %d for plain HTTP", acmePort).WithRemedy("use another port, or the protocol http without tls")
		}
		if err := cmp.Or(validateUDP(at, l), validateListener(at, l), validateGateway(at, lb, l)); err != nil {
			return err
		}
	}
	return validateCertificates(lb)
}

func validateReplicas(lb *berthv1.LoadBalancer) error {
	const minCPU, minMemory = 10, 32
	switch {
	case lb.GetNodePool() != "" && !tenantnet.IsNamespace(lb.GetNodePool()):
		return invalid("node_pool", "invalid node pool %.80q", lb.GetNodePool())
	case lb.GetCpuMilli() != 0 && lb.GetCpuMilli() < minCPU:
		return invalid("cpu", "a replica needs at least %dm of CPU", minCPU)
	case lb.GetMemoryMib() != 0 && lb.GetMemoryMib() < minMemory:
		return invalid("memory", "a replica needs at least %d MiB of memory", minMemory)
	}
	return nil
}

func protocolOf(l *berthv1.Listener) string { return cmp.Or(l.GetProtocol(), "http") }

func validateListener(at string, l *berthv1.Listener) error {
	if err := cmp.Or(checkNames(at+"name", 1, l.GetName()), checkTimeout(at+"idle_timeout", l.GetIdleTimeout()), validateListenerTLS(at+"tls", l), validateClients(at, l)); err != nil {
		return err
	}
	if limit := l.GetMaxConnections(); limit != 0 && l.GetMaxClientConnections() > limit {
		return invalid(at+"max_client_connections", "%d exceeds max_connections (%d)", l.GetMaxClientConnections(), limit)
	}
	return validateRoutes(at, l)
}

func validateRoutes(at string, l *berthv1.Listener) error {
	for i, r := range l.GetRoutes() {
		field := fmt.Sprintf("%sroutes[%d]", at, i)
		if err := validateRoute(field+".", l, r); err != nil {
			return err
		}
		if first := slices.IndexFunc(l.GetRoutes()[:i], func(earlier *berthv1.Route) bool { return shadows(earlier, r) }); first >= 0 {
			return invalid(field, "the route is unreachable: routes[%d] matches everything that it matches", first).
				WithRemedy("put the more specific route first, or use several backend blocks in one route")
		}
	}
	return nil
}

func validateListenerTLS(at string, l *berthv1.Listener) error {
	tls, hosts := l.GetTls(), RoutedHosts(l)
	switch {
	case tls == nil:
		return nil
	case protocolOf(l) == "tls":
		return invalid(at, `the protocol "tls" forwards connections without decrypting them`).WithRemedy(`remove the tls block, or use the protocol "http" or "tcp"`)
	case tls.GetAcme() && len(tls.GetSecrets()) > 0:
		return invalid(at+".secrets", "a listener takes its certificates from secrets or from ACME, not both")
	case !tls.GetAcme() && tls.GetIssuer() != "":
		return invalid(at+".issuer", "issuer has no effect without acme").WithRemedy("set acme = true")
	case tls.GetAcme() && len(hosts) == 0:
		return invalid(at+".acme", "ACME needs a route with a host")
	}
	return cmp.Or(checkOptionalName(at+".issuer", tls.GetIssuer()), checkList(at+".secrets", tls.GetSecrets(), maxSecrets, `use a variable's name, such as "tls/shop"`, checkVariableName))
}
