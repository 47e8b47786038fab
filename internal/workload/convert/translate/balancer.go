package translate

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// MaxRoutes is the number of routes that a load balancer can have.
const MaxRoutes = 100

// security is how a listener handles TLS.
type security int

// The ways in which a route is exposed.
const (
	plainHTTP security = iota
	OwnCertificate
	AcmeCertificate
	PlainTCP
	PlainUDP
)

// NoTimeout is the longest wait for a response. Traefik, Fabio and Caddy have no limit by default.
const NoTimeout = "24h"

// Route is a route of a load balancer, with its listener.
type Route struct {
	Port     int
	Security security
	// Priority orders the routes of a listener. The highest comes first.
	Priority             int
	Host, Path, PathType string
	Headers              map[string]string
	// Target is the port of the instances, if the proxy's settings name it.
	Service, Target string
	// Redirect is the status of a redirect to HTTPS, or 0.
	Redirect                        int
	NewPath, cookie, Timeout        string
	requestHeaders, ResponseHeaders map[string]string
}

// Balancer collects the routes that a proxy had for a job.
type Balancer struct {
	Routes []Route
	// Refused is set if a route has no equivalent. The job then gets no load balancer at all, because
	// the requests of a missing route, which may need authentication, could match another route.
	Refused bool
	// Proxy names the program that served the routes, and at is the first setting that declares one.
	Proxy string
	At    *Node
}

// Add records the translation of a service's routes. A job's routes must all be for one proxy.
func (lb *Balancer) Add(proxy string, n *Node, routes []Route, ok bool) {
	lb.Proxy, lb.At = cmp.Or(lb.Proxy, proxy), cmp.Or(lb.At, n)
	lb.Refused = lb.Refused || !ok || proxy != lb.Proxy || len(lb.Routes)+len(routes) > MaxRoutes
	if !lb.Refused {
		lb.Routes = append(lb.Routes, routes...)
	}
}

// Specificity orders routes as proxies without priorities do: by host, and then by the longest path.
func Specificity(host, path string) int {
	const level = 1 << 20
	switch {
	case host == "":
		return len(path)
	case strings.HasPrefix(host, "*."):
		return level + len(host)<<10 + len(path)
	}
	return 2*level + len(path)
}

// WithRedirect returns an HTTPS route and the route that redirects plain requests to it.
func WithRedirect(r Route, status int) []Route {
	return []Route{r, {Port: 80, Priority: r.Priority, Host: r.Host, Path: r.Path, PathType: r.PathType, Redirect: status}}
}

func (lb *Balancer) uses(s security) bool {
	return slices.ContainsFunc(lb.Routes, func(r Route) bool { return r.Security == s })
}

// Block returns the load_balancer block, or nil if the routes do not fit into one.
func (lb *Balancer) Block(name, namespace string) *Block {
	if lb.Refused || len(lb.Routes) == 0 {
		return nil
	}
	slices.SortStableFunc(lb.Routes, func(a, b Route) int { return cmp.Or(cmp.Compare(a.Port, b.Port), cmp.Compare(b.Priority, a.Priority)) })
	b := Namespaced("load_balancer", DNSLabel(ValidName(name, MaxParentName)), namespace)
	var listener *Block
	for i, r := range lb.Routes {
		if i == 0 || r.Port != lb.Routes[i-1].Port || (r.Security == PlainUDP) != (lb.Routes[i-1].Security == PlainUDP) {
			listener = r.addListener(b)
		} else if r.Security != lb.Routes[i-1].Security {
			return nil
		}
		r.write(listener.Add("route", ""))
	}
	return b
}

func (r Route) addListener(lb *Block) *Block {
	port := strconv.Itoa(r.Port)
	b := lb.Add("listener", cmp.Or(map[int]string{80: "http", 443: "https"}[r.Port], "p"+port))
	b.SetExpr("port", port)
	switch r.Security {
	case plainHTTP:
	case PlainTCP:
		b.SetText("protocol", "tcp")
	case PlainUDP:
		b.Label = "udp" + port
		b.SetText("protocol", "udp")
	case OwnCertificate:
		b.Add("tls", "")
	case AcmeCertificate:
		b.Add("tls", "").SetExpr("acme", "true")
	}
	return b
}

func (r Route) write(b *Block) {
	headers := func(b *Block, name string, values map[string]string) {
		var items []string
		for _, key := range slices.Sorted(maps.Keys(values)) {
			items = append(items, Quote(key)+" = "+Quote(values[key]))
		}
		if len(items) > 0 {
			b.SetExpr(name, "{ "+strings.Join(items, ", ")+" }")
		}
	}
	b.SetText("host", strings.ToLower(r.Host))
	if r.Path != "/" || r.PathType != "" {
		b.SetText("path", r.Path)
		b.SetText("path_type", r.PathType)
	}
	headers(b, "headers", r.Headers)
	if r.Redirect != 0 {
		b.Section("redirect").SetText("scheme", "https")
		b.Section("redirect").SetExpr("status", strconv.Itoa(r.Redirect))
		return
	}
	b.SetText("service", r.Service)
	b.SetText("sticky_cookie", r.cookie)
	b.SetText("timeout", r.Timeout)
	b.Section("rewrite").SetText("path", r.NewPath)
	headers(b.Section("rewrite"), "request_headers", r.requestHeaders)
	headers(b.Section("rewrite"), "response_headers", r.ResponseHeaders)
}

// SuggestBalancer prints lb and the steps to apply it, and reports whether it could. settings may
// name the proxy's ACME account. condition continues the step.
func (c *Converter) SuggestBalancer(job, out *Block, lb *Balancer, settings, condition string) bool {
	if out == nil || !c.Suggest(BalancerTag, out) {
		return false
	}
	if lb.uses(AcmeCertificate) && c.SuggestIssuer(settings) {
		c.Remark(Step, job, lb.At, "for the load balancer's certificates, the CA must reach its port 80; unless the cluster has an ACME issuer, accept the CA's terms with: %s", ApplyCommand(IssuerTag))
	}
	if lb.uses(OwnCertificate) {
		c.Remark(Step, job, lb.At, `to keep %s's certificate on the load balancer, run berth var put tls/%s cert=@CERT.pem key=@KEY.pem and set secrets = ["tls/%[2]s"] in its tls block; for ACME, set acme = true instead`, lb.Proxy, out.Label)
	}
	c.Remark(Step, job, lb.At, "the load balancer at the end of the spec serves these routes in place of %s%s; install haproxy on the nodes, stop %[1]s and run: %[3]s; "+
		"jobs that share a port need one load balancer, so merge their route blocks, the most specific first; "+
		"do not apply it if %[1]s's own configuration restricts access or requires HTTPS for a plain route, because it serves every client of its address", lb.Proxy, condition, ApplyCommand(BalancerTag))
	return true
}
