package compose

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/berthd/berth/internal/workload/convert/translate"
)

// collectRoutes translates the Traefik labels of all services, and finds the project's own Traefik.
func (c *compose) collectRoutes(job *translate.Block) {
	c.routes = translate.RouteTree{}
	for _, n := range c.services.Children {
		labels := map[string]string{}
		service := c.project.Services[n.Name]
		maps.Copy(labels, service.Labels)
		if service.Deploy != nil { // Traefik's Swarm provider reads these
			maps.Copy(labels, service.Deploy.Labels)
		}
		maps.DeleteFunc(labels, func(key, _ string) bool { return !strings.HasPrefix(key, "traefik.") })
		if len(labels) == 0 || labels["traefik.enable"] == "false" {
			continue
		}
		balanced, ok := translate.TraefikBalancer(labels, translate.DNSLabel(n.Name+"-"+c.project.Name))
		c.recordRoutes("Traefik", n, balanced, ok)
		routes, ok := translate.TraefikRoutes(labels, translate.Backend{Name: translate.DNSLabel(n.Name + "-" + c.project.Name), Server: func(port string) string {
			return c.serviceHost(n) + ":" + c.backendPort(job, n, port)
		}})
		if ok {
			c.routes.Merge(routes)
			n.Peek("labels").Ignore()
			n.Peek("deploy").Peek("labels").Ignore()
		}
	}
	for _, n := range c.services.Children {
		if translate.IsTraefik(n.Peek("image").Text()) && (len(c.routes) > 0 || c.discovers(n)) {
			c.proxy = n
		}
	}
	if len(c.routes) > 0 && c.proxy == nil {
		c.SuggestRoutes(job, &translate.Node{Name: "labels", Path: "labels"}, c.name, c.routes.Template(), ", run both jobs on one node")
	}
}

// lowestPort returns the lowest port that a service declares, or "".
func (c *compose) lowestPort(n *translate.Node) string {
	service := c.project.Services[n.Name]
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
func (c *compose) backendPort(job *translate.Block, n *translate.Node, port string) string {
	if port = cmp.Or(port, c.lowestPort(n)); port == "" {
		c.Once(translate.Step, job, n, "Traefik's route to %s uses port 80; if the image exposes another port, change it in the routes template", n.Name)
	}
	return cmp.Or(port, "80")
}

// proxyArgs gives the project's Traefik its routes, and returns its arguments with the file provider
// in place of Docker's.
func (c *compose) proxyArgs(task *translate.Block, n *translate.Node, args []string) []string {
	data := translate.NoRoutes
	if len(c.routes) > 0 {
		data = c.routes.Template()
	}
	translate.AddRoutes(task, c.name, data)
	return c.FileProvider(task, n, args, n.FlatText())
}

// discovers reports whether a service may read labels from Docker.
func (c *compose) discovers(n *translate.Node) bool {
	return translate.DiscoveryProvider.MatchString(n.FlatText()) || slices.ContainsFunc(c.mountsOf(n), func(m Mount) bool { return translate.RuntimeSocket.MatchString(m.source) })
}
