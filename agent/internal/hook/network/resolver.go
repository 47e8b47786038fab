package network

import (
	"crypto/sha256"
	"errors"
	"net"
	"net/netip"
	"slices"

	"github.com/berthd/berth/agent/dns"
	"github.com/berthd/berth/agent/internal/hook"
	"github.com/berthd/berth/agent/internal/netns"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	dnsPort = 53
	// redirectedPort is where the resolver listens if the allocation needs port 53 itself.
	redirectedPort = 7464
)

// namespaceResolver is also Docker's resolver address, which some images hard-code.
var namespaceResolver = netip.MustParseAddr("127.0.0.11")

// hostResolver returns the resolver address of an allocation in host mode, within 127.128.0.0/9.
func hostResolver(allocID string) netip.Addr {
	sum := sha256.Sum256([]byte(allocID))
	return netip.AddrFrom4([4]byte{127, sum[0] | 128, sum[1], min(sum[2], 254)})
}

// resolver is an allocation's DNS forwarder and resolv.conf.
type resolver struct {
	stop func()
	file string
	// offline is the resolv.conf to use while the agent is stopped. It adds the upstream servers,
	// in case a service manager stops the standby process together with the agent. The normal file
	// omits them: musl queries all servers concurrently, and would accept an upstream NXDOMAIN for
	// a name in the zone "berth.".
	offline resolvConf
}

// startResolver starts the forwarder and writes resolv.conf. If the forwarder cannot listen,
// tasks use the upstream servers directly.
func (h *Hook) startResolver(t *hook.Task, a *attachment) (*resolver, error) {
	revokePermits(a.dir)
	conf := resolvConfFor(t, a.onHost())
	r := &resolver{stop: func() {}, file: a.path("resolv.conf"), offline: conf}
	if h.names != nil {
		if stop, err := h.listen(t, a); err != nil {
			t.Event("dns unavailable", "names in berth. will not resolve: "+err.Error())
		} else {
			conf.servers = []netip.AddrPort{netip.AddrPortFrom(a.Resolver, dnsPort)}
			r.stop, r.offline.servers = stop, slices.Concat(conf.servers, r.offline.servers)
		}
	}
	if err := overwrite(r.file, conf.String()); err != nil {
		r.stop()
		return nil, err
	}
	return r, nil
}

func (r *resolver) suspend() error {
	defer r.stop()
	return overwrite(r.file, r.offline.String())
}

// listen serves the allocation's DNS, and registers it with the standby process.
func (h *Hook) listen(t *hook.Task, a *attachment) (stop func(), err error) {
	e := endpoint{Namespace: a.namespace(), Address: netip.AddrPortFrom(a.Resolver, dnsPort), Servers: customServers(t)}
	if a.Bridge != nil {
		e.Gateway = a.Bridge.gateway()
	}
	// A listener on port 53 would keep a task from binding the wildcard address.
	if slices.ContainsFunc(t.Resolved.Ports, func(p *berthv1.PortGrant) bool { return containerPort(p) == dnsPort }) {
		if a.onHost() {
			return nil, errors.New(`the group uses the node's port 53 (set mode = "bridge")`)
		}
		e.Address = netip.AddrPortFrom(a.Resolver, redirectedPort)
		if err := a.namespace().Do(func() error { return redirectDNS(e.Address) }); err != nil {
			return nil, err
		}
	}
	if stop, err = e.listen(h.names); err != nil {
		return nil, err
	}
	if err := h.standby.add(a, e); err != nil {
		t.Event("dns standby unavailable", "names will not resolve if the agent crashes: "+err.Error())
	}
	return stop, nil
}

// endpoint describes an allocation's DNS forwarder.
type endpoint struct {
	Namespace netns.Namespace `json:"namespace"`
	Address   netip.AddrPort  `json:"address"`
	Gateway   netip.Addr      `json:"gateway"`
	// Servers are the upstream name servers. If empty, the node's name servers are used.
	Servers []netip.AddrPort `json:"servers"`
}

func (e endpoint) listen(names *dns.Server) (stop func(), err error) {
	f := &dns.Forwarder{
		Server: names, Dial: new(net.Dialer).DialContext, Host: e.Gateway,
		Upstreams: func(netip.Addr) []netip.AddrPort { return upstreams(e.Servers) },
	}
	if len(e.Servers) > 0 {
		f.Dial = e.Namespace.Dial // the job's servers are addresses in the job's network
	}
	err = e.Namespace.Do(func() (err error) {
		stop, err = f.Listen(e.Address)
		return err
	})
	return stop, err
}

func customServers(t *hook.Task) (servers []netip.AddrPort) {
	for _, text := range t.Group.GetNetwork().GetDns().GetServers() {
		if server, ok := berthv1.ParseNameServer(text); ok {
			servers = append(servers, server)
		}
	}
	return servers
}

// upstreams returns custom, or the node's current name servers if custom is empty.
func upstreams(custom []netip.AddrPort) []netip.AddrPort {
	if len(custom) > 0 {
		return custom
	}
	if servers := readResolvConf(hostResolvConf).servers; len(servers) > 0 {
		return servers
	}
	return []netip.AddrPort{netip.MustParseAddrPort("127.0.0.1:53")} // the default of resolv.conf(5)
}
