package convert

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

var (
	traefikImage = regexp.MustCompile(`(^|/)traefik([:@]|$)`)
	// dockerProviderFlag matches the flags of the provider that the converted routes replace.
	dockerProviderFlag = regexp.MustCompile(`(?i)^--providers\.(docker|swarm)\b`)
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
		if len(c.routes) > 0 && traefikImage.MatchString(n.peek("image").text()) {
			c.proxy = n
		}
	}
	if len(c.routes) > 0 && c.proxy == nil {
		c.suggestRoutes(job, &node{name: "labels", path: "labels"}, c.name, c.routes.template(), ", run both jobs on one node")
	}
}

// backendPort returns the port in a label, or else the lowest one that the service declares.
func (c *compose) backendPort(job *block, n *node, port string) string {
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
	if port == "" && len(ports) > 0 {
		return strconv.Itoa(slices.Min(ports))
	} else if port == "" {
		c.once(Step, job, n, "Traefik's route to %s uses port 80; if the image exposes another port, change it in the routes template", n.name)
	}
	return cmp.Or(port, "80")
}

// proxyArgs gives the project's Traefik its routes, and returns its arguments with the file provider
// in place of Docker's.
func (c *compose) proxyArgs(task *block, n *node, args []string) []string {
	addRoutes(task, c.name, c.routes.template())
	c.remark(Info, task, n, "Traefik gets this project's labels as a file; the conversion of another project prints the template for its routes")
	hasFileProvider := slices.ContainsFunc(args, func(arg string) bool { return strings.HasPrefix(arg, "--providers.file") })
	if hasFileProvider || !slices.ContainsFunc(args, dockerProviderFlag.MatchString) {
		c.remark(Step, task, n, "in Traefik's configuration, remove the docker provider, replace @docker with @file, set providers.file.directory to %s, and mount any other dynamic configuration there", routesDir)
		return args
	}
	args = slices.DeleteFunc(args, dockerProviderFlag.MatchString)
	for i, arg := range args {
		args[i] = traefikProvider.ReplaceAllString(arg, "@file")
	}
	return append(args, "--providers.file.directory="+routesDir)
}
