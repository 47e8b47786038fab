package northbound

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/berthd/berth/internal/testkit/suite"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// The model decides by the identities of hosts, where the projection uses addresses. It shares no
// code with the package.

type modelNet struct {
	namespace, name string
	subnet          int // 10.N.0.0/24 and fd00:N::/64
	router          *modelRouter
}

type modelRouter struct {
	namespace, name string
	gateway         bool
	lists           []*modelRouter
}

type modelHost struct {
	*workload
	net      *modelNet // nil for the outside host
	number   int
	groups   []string
	floating string
}

type modelWorld struct {
	nets    []*modelNet
	hosts   []*modelHost
	outside *modelHost
	groups  map[string]*berthv1.SecurityGroup // by "NAMESPACE/NAME"
}

func (h *modelHost) address(v6 bool) string {
	if h.net == nil {
		return "203.0.113.1"
	} else if v6 {
		return fmt.Sprintf("fd00:%d::%d", h.net.subnet, h.number)
	}
	return fmt.Sprintf("10.%d.0.%d", h.net.subnet, h.number)
}

func (m *modelWorld) overlap(a, b *modelRouter) bool {
	return slices.ContainsFunc(m.nets, func(x *modelNet) bool {
		return x.router == a && slices.ContainsFunc(m.nets, func(y *modelNet) bool { return y.router == b && y.subnet == x.subnet })
	})
}

func (m *modelWorld) connected(a, b *modelNet) bool {
	r, s := a.router, b.router
	return a == b || r != nil && s != nil && (r == s || slices.Contains(r.lists, s) && slices.Contains(s.lists, r) && !m.overlap(r, s))
}

// passes applies the groups of h to a connection with remote, which is nil beyond NAT.
func (m *modelWorld) passes(h *modelHost, incoming bool, remote *modelHost, address, port string) bool {
	if h.net == nil {
		return true
	}
	if incoming && len(h.groups) == 0 {
		return remote != nil && remote.net == h.net
	}
	var rules []*berthv1.SecurityRule
	for _, name := range h.groups {
		if group := m.groups[h.namespace+"/"+name]; incoming {
			rules = append(rules, group.GetIngress()...)
		} else {
			rules = append(rules, group.GetEgress()...)
		}
	}
	portMatches := func(p string) bool {
		return p == port || strings.HasSuffix(port, "tcp") && (p == "tcp" || p == "79-81/tcp" || p == "proto:6")
	}
	peerMatches := func(p string) bool {
		if prefix, err := netip.ParsePrefix(p); err == nil {
			return prefix.Contains(netip.MustParseAddr(address))
		}
		return remote != nil && remote.namespace == h.namespace &&
			(p == "service:"+remote.name || p == "network:"+remote.net.name || slices.Contains(remote.groups, strings.TrimPrefix(p, "group:")))
	}
	return !incoming && len(rules) == 0 || slices.ContainsFunc(rules, func(r *berthv1.SecurityRule) bool {
		peers := slices.Concat(r.GetFrom(), r.GetTo())
		return (len(r.GetPorts()) == 0 || slices.ContainsFunc(r.GetPorts(), portMatches)) && (len(peers) == 0 || slices.ContainsFunc(peers, peerMatches))
	})
}

// answer returns the start of the answer to a connection, or "".
func (m *modelWorld) answer(from *modelHost, address, port string) string {
	v6 := strings.Contains(address, ":")
	online := func(h *modelHost) bool { return h.net == nil || h.net.router != nil && h.net.router.gateway }
	for _, to := range append(m.hosts, m.outside) {
		if from.net != nil && to.net != nil && to.address(v6) == address && m.connected(from.net, to.net) {
			if m.passes(from, false, to, address, port) && m.passes(to, true, from, from.address(v6), port) {
				return to.name + " " + from.address(v6) + "."
			}
		} else if (to.floating == address || to.net == nil && to.address(false) == address) && online(from) && online(to) {
			if m.passes(from, false, nil, address, port) && m.passes(to, true, nil, "203.0.113.200", port) {
				if from.floating != "" {
					return to.name + " " + from.floating + "."
				}
				return to.name + " 203.0.113."
			}
		}
	}
	return ""
}

func pick[T any](r *rand.Rand, from ...T) T { return from[r.IntN(len(from))] }

func some[T any](r *rand.Rand, most int, from ...T) (chosen []T) {
	for _, i := range r.Perm(len(from))[:r.IntN(most+1)] {
		chosen = append(chosen, from[i])
	}
	return chosen
}

func (m *modelWorld) shuffleRouters(f *fixture, r *rand.Rand) {
	routers := []*modelRouter{{namespace: "a", name: "r0"}, {namespace: "a", name: "r1"}, {namespace: "b", name: "r0"}}
	for _, n := range m.nets {
		n.router = nil
	}
	for _, n := range m.nets {
		router, gateway := pick(r, slices.DeleteFunc(slices.Clone(routers), func(x *modelRouter) bool { return x.namespace != n.namespace })...), ""
		if r.IntN(5) > 0 && !slices.ContainsFunc(m.nets, func(x *modelNet) bool { return x.router == router && x.subnet == n.subnet }) {
			n.router = router
		} else if r.IntN(2) == 0 {
			n.router, gateway = &modelRouter{gateway: true}, "public"
		}
		f.set(n.namespace, n.name, overlay(gateway, fmt.Sprintf("10.%d.0.0/24", n.subnet), fmt.Sprintf("fd00:%d::/64", n.subnet)))
	}
	for _, router := range routers {
		spec := &berthv1.Router{}
		if router.gateway = r.IntN(4) > 0; router.gateway {
			spec.Gateway = "public"
		}
		for _, n := range m.nets {
			if n.router == router {
				spec.Networks = append(spec.Networks, n.name)
			}
		}
		for _, peer := range routers { // which of two overlapping peers wins depends on history
			if peer != router && r.IntN(5) > 0 && !slices.ContainsFunc(router.lists, func(x *modelRouter) bool { return m.overlap(x, peer) }) {
				router.lists, spec.Peers = append(router.lists, peer), append(spec.Peers, peer.namespace+"/"+peer.name)
			}
		}
		f.set(router.namespace, router.name, spec)
	}
}

func (m *modelWorld) shuffleRules(f *fixture, r *rand.Rand) {
	names := []string{"g0", "g1", "g2"}
	for _, namespace := range []string{"a", "b"} {
		peers := func() []string {
			return some(r, 3, "group:g0", "group:g1", "group:g2", "network:n0", "network:n1", "service:"+pick(r, m.hosts...).name,
				"10.1.0.0/24", "10.0.0.0/8", "fd00:2::/64", "203.0.113.0/24", pick(r, m.hosts...).address(false)+"/32")
		}
		ports := func() []string { return some(r, 2, "80/tcp", "82/udp", "79-81/tcp", "tcp", "proto:6", "icmp") }
		for _, name := range names {
			group := &berthv1.SecurityGroup{}
			for range r.IntN(4) {
				group.Ingress = append(group.Ingress, &berthv1.SecurityRule{Ports: ports(), From: peers()})
			}
			for range pick(r, 0, 0, 0, 2) {
				group.Egress = append(group.Egress, &berthv1.SecurityRule{Ports: ports(), To: peers()})
			}
			m.groups[namespace+"/"+name] = group
			f.set(namespace, name, group)
		}
	}
	for _, h := range m.hosts {
		h.groups, h.floating = some(r, 2, names...), ""
		f.attach(h.workload, on(h.net.name, h.groups...))
	}
}

// probes returns connections for which the model expects an answer, and as many others. It checks
// the trace of every possible connection.
func (m *modelWorld) probes(f *fixture, r *rand.Rand) []probe {
	var open, closed []probe
	for _, from := range append(m.hosts, m.outside) {
		for _, to := range append(m.hosts, m.outside) {
			for _, address := range slices.Compact([]string{to.address(false), to.address(true), to.floating}) {
				if address == "" || address == from.address(false) || address == from.address(true) || from.net == nil && address != to.floating {
					continue
				}
				p := probe{from: from.netns, to: address, port: pick(r, servedPorts...)}
				p.size = payload(packetSizes[(len(open)+len(closed))%len(packetSizes)], address)
				p.want = m.answer(from, address, p.port)
				allowed, text := f.trace(to.namespace, from.address(false), address, p.port)
				if from.net != nil {
					allowed, text = f.trace(from.namespace, from.instance(), address, p.port)
				}
				if address != to.floating && to.net != nil && strings.Contains(text, "sent to external network") {
					allowed = false // nothing outside has a private address
				}
				if p.comment = "\n" + text + from.name; allowed != (p.want != "") {
					f.Errorf("%s to %s %s: the trace differs from the model's answer %q", p.comment, address, p.port, p.want)
				}
				if from.net != nil && to.namespace != from.namespace && strings.Contains(text, to.name) {
					f.Errorf("the trace names another tenant's instance:\n%s", text)
				}
				if p.want != "" {
					open = append(open, p)
				} else {
					closed = append(closed, p)
				}
			}
		}
	}
	r.Shuffle(len(closed), func(i, j int) { closed[i], closed[j] = closed[j], closed[i] })
	f.Logf("%d open and %d closed connections", len(open), len(closed))
	return append(open, closed[:min(len(closed), suite.Size(60, 300))]...)
}

// TestReachabilityMatchesModel changes a running topology at random, and compares real packets and
// traces with the model.
func TestReachabilityMatchesModel(t *testing.T) {
	seed, err := strconv.ParseUint(os.Getenv("RAPID_SEED"), 10, 64)
	if err != nil || seed == 0 {
		seed = rand.Uint64()
	}
	t.Logf("RAPID_SEED=%d", seed)
	f, r := newFixture(t), rand.New(rand.NewPCG(seed, 0))
	nodes := []string{"n1", "n2"}[:suite.Size(1, 2)]
	f.startChassis(nodes...)
	f.set("", "public", publicNetwork(0))
	m := &modelWorld{groups: map[string]*berthv1.SecurityGroup{}, outside: &modelHost{workload: &workload{name: "outside", netns: f.ovn.Outside(0, "203.0.113.1/24")}}}
	f.serve(m.outside.netns, "outside")
	for i, namespace := range []string{"a", "a", "a", "b", "b"} {
		n := &modelNet{namespace: namespace, name: fmt.Sprint("n", i%3), subnet: []int{1, 2, pick(r, 1, 2), 3, pick(r, 1, 4)}[i]}
		m.nets = append(m.nets, n)
		for number := 3; number <= 4; number++ {
			h := &modelHost{net: n, number: number}
			h.workload = f.run(namespace, fmt.Sprint("host", len(m.hosts)), pick(r, nodes...), on(n.name), h.address(false)+"/24", h.address(true)+"/64")
			m.hosts = append(m.hosts, h)
		}
	}
	flows := &modelFlows{r: rand.New(rand.NewPCG(seed, 1)), open: map[string]probe{}}
	for range suite.Size(2, 12) {
		m.shuffleRouters(f, r)
		m.shuffleRules(f, r)
		flows.shuffle(f, m)
		targets := map[string]*modelHost{"a": pick(r, m.hosts[:6]...), "b": pick(r, m.hosts[6:]...)}
		for namespace, h := range targets {
			f.set(namespace, "ip", &berthv1.FloatingIP{ExternalNetwork: "public", Target: h.instance()})
		}
		f.settle()
		for namespace, h := range targets {
			h.floating = f.floatingAddress(namespace, "ip")
		}
		f.expect(append(m.probes(f, r), flows.probes(f, m)...)...)
	}
}
