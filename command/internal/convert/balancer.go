package convert

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// maxRoutes is the number of routes that a load balancer can have.
const maxRoutes = 100

// security is how a listener handles TLS.
type security int

const (
	plainHTTP security = iota
	ownCertificate
	acmeCertificate
	plainTCP
)

// noTimeout is the longest wait for a response. Traefik, Fabio and Caddy have no limit by default.
const noTimeout = "24h"

// route is a route of a load balancer, with its listener.
type route struct {
	port     int
	security security
	// priority orders the routes of a listener. The highest comes first.
	priority   int
	host, path string
	headers    map[string]string
	// target is the port of the instances, if the proxy's settings name it.
	service, target string
	// redirect is the status of a redirect to HTTPS, or 0.
	redirect                        int
	newPath, cookie, timeout        string
	requestHeaders, responseHeaders map[string]string
}

// balancer collects the routes that a proxy had for a job.
type balancer struct {
	routes []route
	// refused is set if a route has no equivalent. The job then gets no load balancer at all, because
	// the requests of a missing route, which may need authentication, could match another route.
	refused bool
	// proxy names the program that served the routes, and at is the first setting that declares one.
	proxy string
	at    *node
}

// add records the translation of a service's routes. A job's routes must all be for one proxy.
func (lb *balancer) add(proxy string, n *node, routes []route, ok bool) {
	lb.proxy, lb.at = cmp.Or(lb.proxy, proxy), cmp.Or(lb.at, n)
	lb.refused = lb.refused || !ok || proxy != lb.proxy || len(lb.routes)+len(routes) > maxRoutes
	if !lb.refused {
		lb.routes = append(lb.routes, routes...)
	}
}

// specificity orders routes as proxies without priorities do: by host, and then by the longest path.
func specificity(host, path string) int {
	const level = 1 << 20
	switch {
	case host == "":
		return len(path)
	case strings.HasPrefix(host, "*."):
		return level + len(host)<<10 + len(path)
	}
	return 2*level + len(path)
}

// withRedirect returns an HTTPS route and the route that redirects plain requests to it.
func withRedirect(r route, status int) []route {
	return []route{r, {port: 80, priority: r.priority, host: r.host, path: r.path, redirect: status}}
}

func (lb *balancer) uses(s security) bool {
	return slices.ContainsFunc(lb.routes, func(r route) bool { return r.security == s })
}

// block returns the load_balancer block, or nil if the routes do not fit into one.
func (lb *balancer) block(name, namespace string) *block {
	if lb.refused || len(lb.routes) == 0 {
		return nil
	}
	slices.SortStableFunc(lb.routes, func(a, b route) int { return cmp.Or(cmp.Compare(a.port, b.port), cmp.Compare(b.priority, a.priority)) })
	b := namespaced("load_balancer", dnsLabel(validName(name, maxParentName)), namespace)
	var listener *block
	for i, r := range lb.routes {
		if i == 0 || r.port != lb.routes[i-1].port {
			listener = r.addListener(b)
		} else if r.security != lb.routes[i-1].security {
			return nil
		}
		r.write(listener.add("route", ""))
	}
	return b
}

func (r route) addListener(lb *block) *block {
	port := strconv.Itoa(r.port)
	b := lb.add("listener", cmp.Or(map[int]string{80: "http", 443: "https"}[r.port], "p"+port))
	b.setExpr("port", port)
	switch r.security {
	case plainHTTP:
	case plainTCP:
		b.setText("protocol", "tcp")
	case ownCertificate:
		b.add("tls", "")
	case acmeCertificate:
		b.add("tls", "").setExpr("acme", "true")
	}
	return b
}

func (r route) write(b *block) {
	headers := func(b *block, name string, values map[string]string) {
		var items []string
		for _, key := range slices.Sorted(maps.Keys(values)) {
			items = append(items, quote(key)+" = "+quote(values[key]))
		}
		if len(items) > 0 {
			b.setExpr(name, "{ "+strings.Join(items, ", ")+" }")
		}
	}
	b.setText("host", strings.ToLower(r.host))
	if r.path != "/" {
		b.setText("path", r.path)
	}
	headers(b, "headers", r.headers)
	if r.redirect != 0 {
		b.section("redirect").setText("scheme", "https")
		b.section("redirect").setExpr("status", strconv.Itoa(r.redirect))
		return
	}
	b.setText("service", r.service)
	b.setText("sticky_cookie", r.cookie)
	b.setText("timeout", r.timeout)
	b.section("rewrite").setText("path", r.newPath)
	headers(b.section("rewrite"), "request_headers", r.requestHeaders)
	headers(b.section("rewrite"), "response_headers", r.responseHeaders)
}

// suggestBalancer prints lb and the steps to apply it, and reports whether it could. settings may
// name the proxy's ACME account. condition continues the step.
func (c *converter) suggestBalancer(job, out *block, lb *balancer, settings, condition string) bool {
	if out == nil || !c.suggest(balancerTag, out) {
		return false
	}
	if lb.uses(acmeCertificate) && c.suggestIssuer(settings) {
		c.remark(Step, job, lb.at, "for the load balancer's certificates, the CA must reach its port 80; unless the cluster has an ACME issuer, accept the CA's terms with: %s", applyCommand(issuerTag))
	}
	if lb.uses(ownCertificate) {
		c.remark(Step, job, lb.at, `to keep %s's certificate on the load balancer, run berth var put tls/%s cert=@CERT.pem key=@KEY.pem and set secrets = ["tls/%[2]s"] in its tls block; for ACME, set acme = true instead`, lb.proxy, out.label)
	}
	c.remark(Step, job, lb.at, "the load balancer at the end of the spec serves these routes in place of %s%s; install haproxy on the nodes, stop %[1]s and run: %[3]s; "+
		"jobs that share a port need one load balancer, so merge their route blocks, the most specific first; "+
		"do not apply it if %[1]s's own configuration restricts access or requires HTTPS for a plain route, because it serves every client of its address", lb.proxy, condition, applyCommand(balancerTag))
	return true
}
