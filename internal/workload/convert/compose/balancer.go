package compose

import (
	"cmp"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/berthd/berth/internal/workload/convert/translate"
)

// routedPort is a port of a Compose service that the load balancer forwards to.
type routedPort struct {
	service *translate.Node
	port    string
}

// recordRoutes records the routes to the service n. Each port gets a Berth service, because the
// project's own service has no port.
func (c *compose) recordRoutes(proxy string, n *translate.Node, routes []translate.Route, ok bool) {
	for i, r := range routes {
		if r.Redirect != 0 {
			continue
		}
		port := cmp.Or(r.Target, c.lowestPort(n), "80")
		number, err := strconv.ParseUint(port, 10, 16)
		ok = ok && err == nil && number > 0 && c.groups[n.Name].owner.Peek("network_mode") == nil
		routes[i].Service = translate.DNSLabel(translate.ValidName(c.name+"-"+n.Name, translate.MaxName-6) + "-" + port)
		if other, taken := c.routed[routes[i].Service]; taken && other.service != n {
			ok = false
		}
		c.routed[routes[i].Service] = routedPort{n, port}
	}
	c.Balancer.Add(proxy, &translate.Node{Name: n.Name, Path: n.Path, Line: n.Line}, routes, ok)
}

// loadBalancer prints the load balancer for the project's routes.
func (c *compose) loadBalancer(job *translate.Block) {
	if c.proxy != nil { // the project's Traefik keeps serving the routes
		c.Balancer.Refused = true
	}
	for _, n := range c.services.Children {
		c.Balancer.Refused = c.Balancer.Refused || c.customisesNginx(n)
		if env := n.Peek("environment"); env.Peek("VIRTUAL_HOST") != nil {
			routes, ok := nginxProxyRoutes(env)
			c.recordRoutes("nginx-proxy", n, routes, ok)
		}
		labels := slices.Concat(n.Peek("labels").Items(), n.Peek("deploy").Peek("labels").Items())
		if labels = slices.DeleteFunc(labels, func(label *translate.Node) bool { return !strings.HasPrefix(label.Name, "caddy") }); len(labels) > 0 {
			routes, ok := caddyRoutes(labels)
			c.recordRoutes("Caddy", n, routes, ok)
		}
	}
	out := c.Balancer.Block(c.name, c.namespace)
	if out != nil {
		out.SetExpr("replicas", "1")
	}
	condition := map[string]string{
		"Traefik":     translate.TraefikCondition,
		"Caddy":       ", so it needs no Caddyfile",
		"nginx-proxy": " (move a host for which nginx-proxy had a certificate file to a listener on port 443 with tls.secrets)",
	}[c.Balancer.Proxy]
	if c.hasBalancer = c.SuggestBalancer(job, out, &c.Balancer, c.services.FlatText(), condition); !c.hasBalancer {
		return
	}
	c.Remark(translate.Step, job, c.Balancer.At, "the load balancer must run on the job's node; if the cluster has several nodes, start that agent with -pool NAME, and set node_pool = \"NAME\" in the job and the load balancer")
}

// routedServices adds the ports and services of a group that the load balancer forwards to.
func (c *compose) routedServices(g *composeGroup) {
	for _, name := range translate.SortedKeys(c.routed) {
		n, number, group := c.routed[name].service, c.routed[name].port, g.out
		if !c.hasBalancer || c.groups[n.Name] != g {
			continue
		}
		port := group.Section("network").Add("port", name)
		port.SetExpr("to", number)
		port.SetText("protocol", "tcp")
		port.SetText("host_address", translate.Loopback)
		service := group.Add("service", name)
		service.SetText("port", name)
		service.SetText("address_mode", "alloc")
		if number == "80" && c.lowestPort(n) == "" && slices.ContainsFunc(c.Balancer.Routes, func(r translate.Route) bool { return r.Service == name && r.Target == "" }) {
			c.Remark(translate.Step, port, n, "the load balancer forwards to port 80 of %s; if the image exposes another port, change to", n.Name)
		}
	}
}

var (
	// nginxProxySetting matches the variables with which a container configures its virtual host.
	nginxProxySetting = regexp.MustCompile(`^(VIRTUAL_\w+|NETWORK_ACCESS|CERT_NAME|SSL_POLICY|HTTPS_METHOD|HSTS|EXTERNAL_HTTPS?_PORT)$`)
	nginxProxyKnown   = regexp.MustCompile(`^(VIRTUAL_(HOST|PORT|PATH|DEST)=.*|VIRTUAL_PROTO=http|NETWORK_ACCESS=external|HTTPS_METHOD=(redirect|noredirect|nohttp|nohttps)|HSTS=.*)$`)
)

// nginxProxyRoutes translates the variables that nginx-proxy and its ACME companion read.
func nginxProxyRoutes(env *translate.Node) (routes []translate.Route, ok bool) {
	for _, entry := range env.Items() {
		if nginxProxySetting.MatchString(entry.Name) && !nginxProxyKnown.MatchString(entry.Name+"="+entry.Text()) {
			return nil, false
		}
	}
	get := func(name string) string { return env.Peek(name).Text() }
	certified, method := translate.CommaList(cmp.Or(get("ACME_HOST"), get("LETSENCRYPT_HOST"))), get("HTTPS_METHOD")
	hosts := translate.CommaList(get("VIRTUAL_HOST"))
	if len(hosts) > translate.MaxRoutes {
		return nil, false
	}
	for _, host := range hosts {
		plain := translate.Route{Port: 80, Host: host, Path: get("VIRTUAL_PATH"), NewPath: get("VIRTUAL_DEST"), Target: get("VIRTUAL_PORT")}
		plain.Priority = translate.Specificity(host, plain.Path)
		secure := plain
		secure.Port, secure.Security = 443, translate.OwnCertificate
		if slices.Contains(certified, host) {
			secure.Security = translate.AcmeCertificate
		}
		if hsts := cmp.Or(get("HSTS"), "max-age=31536000"); hsts != "off" && method != "noredirect" {
			secure.ResponseHeaders = map[string]string{"strict-transport-security": hsts}
		}
		switch {
		case method == "nohttps" || method == "" && secure.Security != translate.AcmeCertificate:
			routes = append(routes, plain)
		case method == "nohttp":
			routes = append(routes, secure)
		case method == "noredirect":
			routes = append(routes, plain, secure)
		default:
			routes = append(routes, translate.WithRedirect(secure, 301)...)
		}
	}
	return routes, len(routes) > 0
}

// privateName matches the hosts for which Caddy uses its own CA.
var privateName = regexp.MustCompile(`(^|\.)(localhost|local|internal|home\.arpa)$`)

// caddyRoutes translates the labels of sites that only forward to their container.
func caddyRoutes(labels []*translate.Node) (routes []translate.Route, ok bool) {
	sites := map[string]map[string]string{}
	for _, label := range labels {
		site, directive, _ := strings.Cut(label.Name, ".")
		if !caddyLabel.MatchString(label.Name) || directive != "" && directive != "reverse_proxy" {
			return nil, false
		} else if sites[site] == nil {
			sites[site] = map[string]string{}
		}
		sites[site][directive] = strings.TrimSpace(label.Text())
	}
	for _, name := range translate.SortedKeys(sites) {
		m := caddyUpstreams.FindStringSubmatch(sites[name]["reverse_proxy"])
		if m == nil || m[0] != sites[name]["reverse_proxy"] || cmp.Or(m[1], "http") != "http" || sites[name][""] == "" {
			return nil, false
		}
		for _, address := range translate.CommaList(sites[name][""]) {
			host, plain := strings.CutPrefix(strings.TrimPrefix(address, "https://"), "http://")
			r := translate.Route{Port: 80, Host: host, Priority: translate.Specificity(host, ""), Target: cmp.Or(m[2], "80"), Timeout: translate.NoTimeout}
			switch {
			case host == "" || privateName.MatchString(host) && !plain:
				return nil, false
			case plain:
				routes = append(routes, r)
			default:
				r.Port, r.Security = 443, translate.AcmeCertificate
				routes = append(routes, translate.WithRedirect(r, 308)...)
			}
		}
	}
	return routes, true
}
