package convert

import (
	"cmp"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// routedPort is a port of a Compose service that the load balancer forwards to.
type routedPort struct {
	service *node
	port    string
}

// recordRoutes records the routes to the service n. Each port gets a Berth service, because the
// project's own service has no port.
func (c *compose) recordRoutes(proxy string, n *node, routes []route, ok bool) {
	for i, r := range routes {
		if r.redirect != 0 {
			continue
		}
		port := cmp.Or(r.target, c.lowestPort(n), "80")
		number, err := strconv.ParseUint(port, 10, 16)
		ok = ok && err == nil && number > 0 && c.groups[n.name].owner.peek("network_mode") == nil
		routes[i].service = dnsLabel(validName(c.name+"-"+n.name, maxName-6) + "-" + port)
		if other, taken := c.routed[routes[i].service]; taken && other.service != n {
			ok = false
		}
		c.routed[routes[i].service] = routedPort{n, port}
	}
	c.balancer.add(proxy, &node{name: n.name, path: n.path, line: n.line}, routes, ok)
}

// loadBalancer prints the load balancer for the project's routes.
func (c *compose) loadBalancer(job *block) {
	if c.proxy != nil { // the project's Traefik keeps serving the routes
		c.balancer.refused = true
	}
	for _, n := range c.services.children {
		c.balancer.refused = c.balancer.refused || c.customisesNginx(n)
		if env := n.peek("environment"); env.peek("VIRTUAL_HOST") != nil {
			routes, ok := nginxProxyRoutes(env)
			c.recordRoutes("nginx-proxy", n, routes, ok)
		}
		labels := slices.Concat(n.peek("labels").items(), n.peek("deploy").peek("labels").items())
		if labels = slices.DeleteFunc(labels, func(label *node) bool { return !strings.HasPrefix(label.name, "caddy") }); len(labels) > 0 {
			routes, ok := caddyRoutes(labels)
			c.recordRoutes("Caddy", n, routes, ok)
		}
	}
	out := c.balancer.block(c.name, c.namespace)
	if out != nil {
		out.setExpr("replicas", "1")
	}
	condition := map[string]string{
		"Traefik":     traefikCondition,
		"Caddy":       ", so it needs no Caddyfile",
		"nginx-proxy": " (move a host for which nginx-proxy had a certificate file to a listener on port 443 with tls.secrets)",
	}[c.balancer.proxy]
	if c.hasBalancer = c.suggestBalancer(job, out, &c.balancer, c.services.flatText(), condition); !c.hasBalancer {
		return
	}
	c.remark(Step, job, c.balancer.at, "the load balancer must run on the job's node; if the cluster has several nodes, start that agent with -pool NAME, and set node_pool = \"NAME\" in the job and the load balancer")
}

// routedServices adds the ports and services of a group that the load balancer forwards to.
func (c *compose) routedServices(g *composeGroup) {
	for _, name := range sortedKeys(c.routed) {
		n, number, group := c.routed[name].service, c.routed[name].port, g.out
		if !c.hasBalancer || c.groups[n.name] != g {
			continue
		}
		port := group.section("network").add("port", name)
		port.setExpr("to", number)
		port.setText("protocol", "tcp")
		port.setText("host_address", loopback)
		service := group.add("service", name)
		service.setText("port", name)
		service.setText("address_mode", "alloc")
		if number == "80" && c.lowestPort(n) == "" && slices.ContainsFunc(c.balancer.routes, func(r route) bool { return r.service == name && r.target == "" }) {
			c.remark(Step, port, n, "the load balancer forwards to port 80 of %s; if the image exposes another port, change to", n.name)
		}
	}
}

var (
	// nginxProxySetting matches the variables with which a container configures its virtual host.
	nginxProxySetting = regexp.MustCompile(`^(VIRTUAL_\w+|NETWORK_ACCESS|CERT_NAME|SSL_POLICY|HTTPS_METHOD|HSTS|EXTERNAL_HTTPS?_PORT)$`)
	nginxProxyKnown   = regexp.MustCompile(`^(VIRTUAL_(HOST|PORT|PATH|DEST)=.*|VIRTUAL_PROTO=http|NETWORK_ACCESS=external|HTTPS_METHOD=(redirect|noredirect|nohttp|nohttps)|HSTS=.*)$`)
)

// nginxProxyRoutes translates the variables that nginx-proxy and its ACME companion read.
func nginxProxyRoutes(env *node) (routes []route, ok bool) {
	for _, entry := range env.items() {
		if nginxProxySetting.MatchString(entry.name) && !nginxProxyKnown.MatchString(entry.name+"="+entry.text()) {
			return nil, false
		}
	}
	get := func(name string) string { return env.peek(name).text() }
	certified, method := commaList(cmp.Or(get("ACME_HOST"), get("LETSENCRYPT_HOST"))), get("HTTPS_METHOD")
	hosts := commaList(get("VIRTUAL_HOST"))
	if len(hosts) > maxRoutes {
		return nil, false
	}
	for _, host := range hosts {
		plain := route{port: 80, host: host, path: get("VIRTUAL_PATH"), newPath: get("VIRTUAL_DEST"), target: get("VIRTUAL_PORT")}
		plain.priority = specificity(host, plain.path)
		secure := plain
		secure.port, secure.security = 443, ownCertificate
		if slices.Contains(certified, host) {
			secure.security = acmeCertificate
		}
		if hsts := cmp.Or(get("HSTS"), "max-age=31536000"); hsts != "off" && method != "noredirect" {
			secure.responseHeaders = map[string]string{"strict-transport-security": hsts}
		}
		switch {
		case method == "nohttps" || method == "" && secure.security != acmeCertificate:
			routes = append(routes, plain)
		case method == "nohttp":
			routes = append(routes, secure)
		case method == "noredirect":
			routes = append(routes, plain, secure)
		default:
			routes = append(routes, withRedirect(secure, 301)...)
		}
	}
	return routes, len(routes) > 0
}

// privateName matches the hosts for which Caddy uses its own CA.
var privateName = regexp.MustCompile(`(^|\.)(localhost|local|internal|home\.arpa)$`)

// caddyRoutes translates the labels of sites that only forward to their container.
func caddyRoutes(labels []*node) (routes []route, ok bool) {
	sites := map[string]map[string]string{}
	for _, label := range labels {
		site, directive, _ := strings.Cut(label.name, ".")
		if !caddyLabel.MatchString(label.name) || directive != "" && directive != "reverse_proxy" {
			return nil, false
		} else if sites[site] == nil {
			sites[site] = map[string]string{}
		}
		sites[site][directive] = strings.TrimSpace(label.text())
	}
	for _, name := range sortedKeys(sites) {
		m := caddyUpstreams.FindStringSubmatch(sites[name]["reverse_proxy"])
		if m == nil || m[0] != sites[name]["reverse_proxy"] || cmp.Or(m[1], "http") != "http" || sites[name][""] == "" {
			return nil, false
		}
		for _, address := range commaList(sites[name][""]) {
			host, plain := strings.CutPrefix(strings.TrimPrefix(address, "https://"), "http://")
			r := route{port: 80, host: host, priority: specificity(host, ""), target: cmp.Or(m[2], "80"), timeout: noTimeout}
			switch {
			case host == "" || privateName.MatchString(host) && !plain:
				return nil, false
			case plain:
				routes = append(routes, r)
			default:
				r.port, r.security = 443, acmeCertificate
				routes = append(routes, withRedirect(r, 308)...)
			}
		}
	}
	return routes, true
}
