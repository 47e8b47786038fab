package nomad

import (
	"cmp"
	"slices"

	"github.com/berthd/berth/internal/workload/convert/translate"
)

// recordRoutes records the routes to the service b, which must be reachable from every node.
func (s *nomadScope) recordRoutes(proxy string, b *translate.Block, n *translate.Node, routes []translate.Route, ok bool) {
	ports := s.group.out.Section("network").Children
	i := slices.IndexFunc(ports, func(port *translate.Block) bool {
		return port.Kind == "port" && translate.StringExpr(port.Label) == b.Expr("port")
	})
	ok = ok && i >= 0 && !b.Has("address_mode") && ports[i].Expr("host_address") != translate.StringExpr(translate.Loopback)
	for j, r := range routes {
		routes[j].Service = b.Label
		ok = ok && (r.Target == "" || r.Target == ports[i].Expr("static"))
	}
	s.Balancer.Add(proxy, n, routes, ok)
}

// loadBalancer prints the load balancer for the job's routes. Without one, Fabio gets them as a file.
func (c *nomad) loadBalancer(job *translate.Block) {
	condition := translate.TraefikCondition
	if c.Balancer.Proxy == "Fabio" {
		condition = " (if proxy.addr had other ports than 9999, set them in its listeners)"
	}
	if c.SuggestBalancer(job, c.Balancer.Block(job.Label, c.namespace()), &c.Balancer, "", condition) {
		return
	}
	for _, step := range c.withoutBalancer {
		step()
	}
}

func (c *nomad) namespace() string {
	return cmp.Or(c.str(c.job.Peek("namespace")), c.Opts.Namespace, "default")
}
