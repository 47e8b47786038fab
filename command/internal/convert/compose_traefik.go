package convert

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// collectRoutes translates the Traefik labels of all services, and finds the project's own Traefik.
func (c *compose) collectRoutes(job *block) {
	c.routes = routeTree{}
	for _, n := range c.services.children {
		labels := map[string]string{}
		service := c.project.Services[n.name]
		maps.Copy(labels, service.Labels)
		if service.Deploy != nil { // Traefik's Swarm provider reads these
			maps.Copy(labels, service.Deploy.Labels)
		}
		maps.DeleteFunc(labels, func(key, _ string) bool { return !strings.HasPrefix(key, "traefik.") })
		if len(labels) == 0 || labels["traefik.enable"] == "false" {
			continue
		}
		balanced, ok := traefikBalancer(labels, dnsLabel(n.name+"-"+c.project.Name))
		c.recordRoutes("Traefik", n, balanced, ok)
		routes, ok := traefikRoutes(labels, backend{name: dnsLabel(n.name + "-" + c.project.Name), server: func(port string) string {
			return c.serviceHost(n) + ":" + c.backendPort(job, n, port)
		}})
		if ok {
			c.routes.merge(routes)
			n.peek("labels").ignore()
			n.peek("deploy").peek("labels").ignore()
		}
	}
	for _, n := range c.services.children {
		if isTraefik(n.peek("image").text()) && (len(c.routes) > 0 || c.discovers(n)) {
			c.proxy = n
		}
	}
	if len(c.routes) > 0 && c.proxy == nil {
		c.suggestRoutes(job, &node{name: "labels", path: "labels"}, c.name, c.routes.template(), ", run both jobs on one node")
	}
}

// lowestPort returns the lowest port that a service declares, or "".
func (c *compose) lowestPort(n *node) string {
	service := c.project.Services[n.name]
	var ports []int
	for _, p := range service.Ports {
		ports = append(ports, int(p.Target))
	}
	for _, text := range service.Expose {
		if number, err := strconv.Atoi(strings.TrimSuffix(text, "/tcp")); err == nil {
			ports = append(ports, number)
		}
	}
	if len(ports) == 0 {
		return ""
	}
	return strconv.Itoa(slices.Min(ports))
}

// backendPort returns the port in a label, or else the lowest one that the service declares.
func (c *compose) backendPort(job *block, n *node, port string) string {
	if port = cmp.Or(port, c.lowestPort(n)); port == "" {
		c.once(Step, job, n, "Traefik's route to %s uses port 80; if the image exposes another port, change it in the routes template", n.name)
	}
	return cmp.Or(port, "80")
}

// proxyArgs gives the project's Traefik its routes, and returns its arguments with the file provider
// in place of Docker's.
func (c *compose) proxyArgs(task *block, n *node, args []string) []string {
	data := noRoutes
	if len(c.routes) > 0 {
		data = c.routes.template()
	}
	addRoutes(task, c.name, data)
	return c.fileProvider(task, n, args, n.flatText())
}

// discovers reports whether a service may read labels from Docker.
func (c *compose) discovers(n *node) bool {
	return discoveryProvider.MatchString(n.flatText()) || slices.ContainsFunc(c.mountsOf(n), func(m composeMount) bool { return runtimeSocket.MatchString(m.source) })
}
