package kube

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/berthd/berth/internal/workload/convert/translate"
)

// kubeService is a Service during its translation.
type kubeService struct {
	*object
	workloads []*workload
	ports     []*servicePort
	headless  bool
	// unchecked is set if instances are published before they are ready.
	unchecked bool
	// endpoints holds its Berth services. The first has the Service's name.
	endpoints []endpoint
}

type servicePort struct {
	at           *translate.Node
	number       int
	name, target string
	protocol     string
	// service is the Berth service that has the target as its port, or "".
	service string
}

// endpoint is a Berth service. target is the name or number of its port, or "".
type endpoint struct{ name, target string }

// sameTarget reports whether two ports, by name or number, are the same in all of the Service's workloads.
func (s *kubeService) sameTarget(a, b string) bool {
	return !slices.ContainsFunc(s.workloads, func(w *workload) bool { return w.portNumber(a) != w.portNumber(b) })
}

// serviceFor returns the name of a Berth service that leads to a port's target.
func (c *kubeNamespace) serviceFor(s *kubeService, p *servicePort) string {
	if p.service == "" {
		p.service = c.serviceNames.Add(translate.DNSLabel(translate.HashedName(fmt.Sprintf("%s-%d", s.name, p.number), translate.MaxName)))
		s.endpoints = append(s.endpoints, endpoint{p.service, p.target})
	}
	return p.service
}

func (c *kubeNamespace) declareServices() {
	objects := c.ofKind("Service")
	names := make([]string, len(objects))
	for i, o := range objects { // derived names must not take these
		names[i] = c.serviceNames.Add(translate.DNSLabel(o.name))
	}
	for i, o := range objects {
		s := c.readService(o)
		if s == nil {
			continue
		}
		c.services[o.name], s.endpoints = s, []endpoint{{name: names[i]}}
		b := s.workloads[0].job
		if !s.headless && len(s.ports) > 0 && !slices.ContainsFunc(s.workloads, func(w *workload) bool { return w.onHost }) {
			b = c.virtualIPs(s)
		} else if len(s.ports) > 0 {
			s.endpoints[0].target, s.ports[0].service = s.ports[0].target, names[i]
			if !s.headless {
				c.Note(b, o.root, "its name resolves to the nodes' addresses, so clients must use the target ports")
			}
		}
		if kind := o.spec.Get("type"); kind.Text() == "LoadBalancer" || kind.Text() == "NodePort" {
			c.expose(s, kind)
		}
		c.finish(b, o)
	}
}

// readService returns nil for a Service that is not converted.
func (c *kubeNamespace) readService(o *object) *kubeService {
	s := &kubeService{object: o, headless: o.spec.Get("clusterIP").Text() == "None", unchecked: c.isSet(o.spec.Get("publishNotReadyAddresses"))}
	if address := o.spec.Peek("clusterIP"); !s.headless && address.Text() != "" {
		c.Omit(translate.Info, c.File, address, "the virtual IP has another address")
	}
	o.spec.Texts("clusterIPs") // it repeats clusterIP
	selector := o.spec.Entries("selector")
	for _, w := range c.workloads {
		if len(selector) > 0 && !slices.ContainsFunc(selector, func(label *translate.Node) bool {
			value, ok := w.labels[label.Name]
			return !ok || value != label.Text()
		}) {
			s.workloads = append(s.workloads, w)
		}
	}
	switch {
	case o.spec.Peek("externalName") != nil:
		c.Drop(c.File, o.root, "use the name %.253s directly, or add a CNAME record to a dns_zone", o.spec.Peek("externalName").Text())
		return nil
	case len(s.workloads) == 0:
		c.Drop(c.File, o.root, "it selects no workload of the input; convert all files of the application together")
		return nil
	}
	for _, n := range o.spec.Blocks("ports") {
		p := &servicePort{at: n, number: c.integer(n.Get("port"), 0), name: n.Get("name").Text(), protocol: strings.ToLower(cmp.Or(n.Get("protocol").Text(), "TCP"))}
		p.target = cmp.Or(n.Get("targetPort").Text(), strconv.Itoa(p.number))
		switch {
		case !c.spend(n, len(s.workloads)):
			return nil
		case p.protocol != "tcp" && p.protocol != "udp":
			c.Drop(s.workloads[0].job, n, "a virtual IP has only TCP and UDP ports")
		case s.sameTarget(p.target, "0"):
			c.Omit(translate.Info, s.workloads[0].job, n, "no container has the port %.40q, so it leads nowhere in Kubernetes either", p.target)
		default:
			s.ports = append(s.ports, p)
		}
	}
	return s
}

// virtualIPs declares a Service's address, and returns its block. A virtual IP either keeps the
// numbers of all its ports or leads to one port, so a port that fits neither gets another name.
func (c *kubeNamespace) virtualIPs(s *kubeService) *translate.Block {
	keepsNumber := func(p *servicePort) bool { return s.sameTarget(p.target, strconv.Itoa(p.number)) }
	first, name := s.ports[0], s.endpoints[0].name
	onePort := !keepsNumber(first) || !slices.ContainsFunc(s.ports, func(p *servicePort) bool { return !s.sameTarget(p.target, first.target) })
	if onePort {
		s.endpoints[0].target = first.target
	}
	declare := func(name string, ports ...string) *translate.Block {
		b := c.declare("virtual_ip", name)
		b.SetText("network", c.network())
		b.SetList("ports", ports)
		return b
	}
	b := declare(name)
	var ports []string
	for _, p := range s.ports {
		text := fmt.Sprintf("%d/%s", p.number, p.protocol)
		switch {
		case slices.Contains(ports, text):
		case onePort && s.sameTarget(p.target, first.target):
			ports, p.service = append(ports, text), name
		case !onePort && keepsNumber(p):
			ports = append(ports, text)
		default:
			c.Note(declare(c.serviceFor(s, p), text), p.at, "clients must connect to %s:%d, because a virtual IP cannot map several ports to other numbers", p.service, p.number)
		}
	}
	b.SetList("ports", ports)
	return b
}

// registerServices adds the services and checks of a workload to its group. Readiness is decided per
// service, so each has all readiness checks.
func (c *kubeNamespace) registerServices(w *workload) {
	liveness, checked := w.liveness, false
	addChecks := func(b *translate.Block) {
		b.Children, liveness, checked = slices.Concat(w.readiness, liveness), nil, true
	}
	subdomain := cmp.Or(w.spec.Get("serviceName"), w.pod.Get("subdomain"))
	size := len((&translate.Block{Children: w.readiness}).Format())
	for _, o := range c.ofKind("Service") {
		s := c.services[o.name]
		if s == nil || !slices.Contains(s.workloads, w) {
			continue
		}
		for _, e := range s.endpoints {
			number := w.portNumber(e.target)
			if e.target != "" && number == 0 || !c.spend(o.root, size) {
				continue
			}
			b := w.group.Add("service", e.name)
			if number != 0 {
				b.SetText("port", w.port(number, ""))
			}
			if subdomain.Text() == e.name { // INSTANCE.SERVICE resolves through the tag
				b.SetList("tags", []string{cmp.Or(translate.Literal(w.pod.Peek("hostname").Text()), w.podName().String())})
			}
			if !s.unchecked {
				addChecks(b)
			}
		}
	}
	if !checked && len(w.readiness)+len(liveness) > 0 {
		addChecks(w.group.Add("service", c.serviceNames.Add(translate.DNSLabel(translate.HashedName(w.jobName+"-health", translate.MaxName)))))
	}
}
