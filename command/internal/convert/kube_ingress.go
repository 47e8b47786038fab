package convert

import (
	"cmp"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// restriction matches the annotations with which a controller may limit who reaches a route.
var restriction = regexp.MustCompile(`(?i)auth|(white|allow|deny|black|block)list|source-range|cidr|snippet|middleware|waf|security|internal|private|scheme|load-balancer-type|(^|/)(iap|oidc|plugins)`)

// kubeBalancer collects the routes of a load balancer.
type kubeBalancer struct {
	balancer
	// notes holds the comments for its block.
	notes   *block
	secrets []string
	// withheld is set if the load balancer would serve clients that the original refused.
	withheld bool
}

// restrictions reports the annotations that a load balancer would not enforce.
func (c *kubeNamespace) restrictions(lb *kubeBalancer, o *object) {
	for _, a := range o.metadata.peek("annotations").items() {
		if _, name, _ := strings.Cut(a.name, "/"); restriction.MatchString(cmp.Or(name, a.name)) && a.text() != "internet-facing" {
			lb.withheld = true
			c.drop(lb.notes, c.annotation(o.metadata, a.name), "a load balancer cannot restrict access in this way")
		}
	}
}

// declareBalancer declares lb, or prints it as a comment if applying it needs a decision.
func (c *kubeNamespace) declareBalancer(lb *kubeBalancer, first *object) {
	b := lb.block(c.balancerNames.add(dnsLabel(hashedName(first.name, maxParentName-4))), c.name)
	if b != nil {
		b.setText("namespace", c.name)
		for _, listener := range b.children {
			for _, tls := range listener.children {
				if tls.kind == "tls" {
					tls.setList("secrets", lb.secrets)
				}
			}
		}
	}
	switch {
	case len(lb.routes) == 0:
	case len(lb.routes) > maxRoutes:
		c.note(lb.notes, first.root, "not converted: a load balancer has at most %d routes", maxRoutes)
	case !lb.withheld:
		c.once(Step, lb.notes, first.root, "load balancers need the package haproxy on the nodes; each gets a floating IP if the network has a gateway")
		b.comments, c.file.children = lb.notes.comments, append(c.file.children, b)
		return
	case c.suggest(balancerTag, b):
		c.note(lb.notes, first.root, "the load balancer %s is only a comment at the end, because it would serve every client; to apply it anyway, run: %s", b.label, applyCommand(balancerTag))
	default:
		c.note(lb.notes, first.root, "not converted: its load balancer would serve every client")
	}
	c.file.comments = append(c.file.comments, lb.notes.comments...)
}

// expose declares a load balancer for a Service of type LoadBalancer or NodePort.
func (c *kubeNamespace) expose(b *block, s *kubeService, kind *node) {
	lb := &kubeBalancer{notes: &block{}}
	c.restrictions(lb, s.object)
	if ranges := s.spec.peek("loadBalancerSourceRanges"); len(ranges.items()) > 0 {
		lb.withheld = true
		c.drop(lb.notes, ranges, "a load balancer accepts every client")
	}
	for _, p := range s.ports {
		port := p.number
		if kind.text() == "NodePort" {
			port = cmp.Or(c.integer(p.at.get("nodePort"), 0), port)
		}
		if p.protocol != "tcp" {
			c.note(b, p.at, "a load balancer cannot forward UDP; add a floating_ip with a forward block")
		} else if !slices.ContainsFunc(lb.routes, func(r route) bool { return r.port == port }) {
			lb.routes = append(lb.routes, route{port: port, security: plainTCP, service: c.serviceFor(s, p)})
		}
	}
	if kind.text() == "NodePort" {
		c.remark(Info, lb.notes, kind, "the ports are on a load balancer's address, not on those of the nodes")
	}
	c.declareBalancer(lb, s.object)
}

// declareIngresses declares one load balancer for all Ingresses of the namespace.
func (c *kubeNamespace) declareIngresses() {
	lb, objects := &kubeBalancer{notes: &block{}}, c.ofKind("Ingress")
	for _, o := range objects {
		c.restrictions(lb, o)
		c.ingress(lb, o)
		for _, a := range o.metadata.peek("annotations").items() {
			if !c.noted[a.path] && strings.Contains(a.name, "ingress.") && a.name != "kubernetes.io/ingress.class" {
				c.drop(lb.notes, c.annotation(o.metadata, a.name), "see the settings of route in docs/workloads/routing.md")
			}
		}
		c.finish(lb.notes, o)
	}
	if len(objects) > 0 {
		c.declareBalancer(lb, objects[0])
	}
}

func (c *kubeNamespace) ingress(lb *kubeBalancer, o *object) {
	const nginx = "nginx.ingress.kubernetes.io/"
	secured := c.ingressTLS(lb, o)
	plainToo := c.annotation(o.metadata, nginx+"ssl-redirect").text() == "false"
	add := func(r route, backend *node) {
		if r.service = c.ingressBackend(lb, backend); r.service == "" {
			return
		}
		_, parent, _ := strings.Cut(r.host, ".")
		if r.port = 80; !secured[r.host] && !secured["*."+parent] && !secured[""] {
			lb.routes = append(lb.routes, r)
			return
		}
		plain := r
		r.port, r.security = 443, ownCertificate
		if plainToo {
			lb.routes = append(lb.routes, r, plain)
		} else {
			lb.routes = append(lb.routes, withRedirect(r, 308)...)
		}
	}
	for _, rule := range o.spec.blocks("rules") {
		host := rule.get("host").text()
		for _, n := range rule.block("http").blocks("paths") {
			path := strings.TrimSuffix(strings.TrimSuffix(n.get("path").text(), "/*"), "/")
			if n.get("pathType").text() == "Exact" {
				lb.withheld = true
				c.note(lb.notes, n, "the route also matches the paths below %.200s/", path)
			}
			if strings.ContainsAny(path, `*()[]|^$\?+{}`) {
				c.drop(lb.notes, n, "a route matches a prefix, not a regular expression")
				continue
			}
			add(route{host: host, path: path, priority: specificity(host, path)}, n.block("backend"))
		}
	}
	if backend := cmp.Or(o.spec.block("defaultBackend"), o.spec.block("backend")); backend != nil {
		add(route{priority: -1}, backend)
	}
}

// ingressTLS collects the certificates of an Ingress, and returns the hosts that use TLS. "" stands for all.
func (c *kubeNamespace) ingressTLS(lb *kubeBalancer, o *object) map[string]bool {
	secured := map[string]bool{}
	for _, n := range o.spec.blocks("tls") {
		hosts := n.texts("hosts")
		for _, host := range hosts {
			secured[host] = true
		}
		if len(hosts) == 0 {
			secured[""] = true
		}
		switch path, ok := c.certificate(n.get("secretName").text()); {
		case !ok:
			c.remark(Step, lb.notes, n, "the input has no certificate, so the cluster's CA issues one; set acme = true in the tls block, or list a variable with cert and key in its secrets")
		case !slices.Contains(lb.secrets, path):
			lb.secrets = append(lb.secrets, path)
		}
	}
	return secured
}

// ingressBackend returns the Berth service for a backend, or "".
func (c *kubeNamespace) ingressBackend(lb *kubeBalancer, n *node) string {
	name := cmp.Or(n.block("service").get("name"), n.get("serviceName")).text()
	port := cmp.Or(n.block("service").block("port").get("number", "name"), n.get("servicePort")).text()
	if s := c.services[name]; s != nil {
		for _, p := range s.ports {
			if p.protocol == "tcp" && (port == p.name || port == strconv.Itoa(p.number)) {
				return c.serviceFor(s, p)
			}
		}
	}
	c.drop(lb.notes, n, "the input has no Service %.63q with the port %.40q", name, port)
	return ""
}
