package convert

import (
	"cmp"
	"slices"
)

// recordRoutes records the routes to the service b, which must be reachable from every node.
func (s *nomadScope) recordRoutes(proxy string, b *block, n *node, routes []route, ok bool) {
	ports := s.group.out.section("network").children
	i := slices.IndexFunc(ports, func(port *block) bool { return port.kind == "port" && stringExpr(port.label) == b.expr("port") })
	ok = ok && i >= 0 && !b.has("address_mode") && ports[i].expr("host_address") != stringExpr(loopback)
	for j, r := range routes {
		routes[j].service = b.label
		ok = ok && (r.target == "" || r.target == ports[i].expr("static"))
	}
	s.balancer.add(proxy, n, routes, ok)
}

// loadBalancer prints the load balancer for the job's routes. Without one, Fabio gets them as a file.
func (c *nomad) loadBalancer(job *block) {
	condition := traefikCondition
	if c.balancer.proxy == "Fabio" {
		condition = " (if proxy.addr had other ports than 9999, set them in its listeners)"
	}
	if c.suggestBalancer(job, c.balancer.block(job.label, c.namespace()), &c.balancer, "", condition) {
		return
	}
	for _, step := range c.withoutBalancer {
		step()
	}
}

func (c *nomad) namespace() string {
	return cmp.Or(c.str(c.job.peek("namespace")), c.opts.Namespace, "default")
}
