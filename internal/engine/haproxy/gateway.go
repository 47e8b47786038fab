package haproxy

import (
	"maps"
	"net/netip"
	"slices"
	"strings"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A gateway calls a peer's gateway with the server name CALLER-SERVICE.GATEWAY.berth-gateway, in which each
// part is a digest. CALLER selects the one bundle that verifies the client, so no peer can pose as another.

// The names of a gateway's ports in the nodes' network.
const (
	GatewayPeerPort = "peers"
	GatewayHTTPPort = "http"
	GatewayTCPPort  = "tcp"
)

// GatewayStateFile holds the results of the checks during a reload.
const GatewayStateFile = "servers.state"

const gatewayConnections = 4000

// GatewayDomain returns the domain for whose subdomains a gateway's certificate is valid. id is "NAMESPACE/NAME".
func GatewayDomain(id string) string { return digest(id) + ".berth-gateway" }

// GatewayInput determines the configuration of a gateway's replica.
type GatewayInput struct {
	Routes *berthv1.GatewayRoutes
	// Addresses are those to listen on. Network is their tenant network, if any.
	Addresses []netip.Addr
	Network   string
	// Health is the address that ReplicaCheck probes.
	Health netip.AddrPort
	// Instances holds the instances of the exports by "NAMESPACE/NAME".
	Instances map[string][]*berthv1.ServiceInstance
	// SVID identifies the gateway. ForPeers holds, by region, its identities towards services in the mesh.
	SVID     *berthv1.SVID
	ForPeers map[string]*berthv1.SVID
	// Root reports whether HAProxy starts as root.
	Root bool
}

// GatewayConfig is a rendered gateway.
type GatewayConfig struct {
	Config
	// allowed holds the proxies that peers' connections may pass through, as "FRONTEND BACKEND", and the
	// backends that lead to peers.
	allowed map[string]bool
}

type gatewayRenderer struct {
	renderer
	gateway *GatewayInput
	spec    *berthv1.PeerGateway
	allowed map[string]bool
	// certificate is the file of the gateway's SVID.
	certificate string
}

// RenderGateway returns the configuration for an input. Names from users and peers appear in it only as
// digests or in hex.
func RenderGateway(in *GatewayInput) (*GatewayConfig, error) {
	r := &gatewayRenderer{gateway: in, spec: in.Routes.GetSpec(), allowed: map[string]bool{}}
	r.config = newConfig()
	r.certificate = r.keyPair("gateway", in.SVID.GetChain()+"\n"+in.SVID.GetKey())
	r.fromPeers()
	r.toPeers()
	r.preloadSection()
	r.section("frontend health")
	r.line("mode http")
	r.line("bind %s", gatewayAddress(in.Health))
	r.line("maxconn 16")
	r.line("timeout client 5s")
	r.line("http-request return status 200")
	proxies := r.text.String()
	r.text.Reset()
	r.gatewayGlobal()
	r.identify()
	r.section("defaults")
	for _, line := range []string{
		"mode tcp", "option dontlognull", "option tcpka", "timeout connect 5s", "timeout client 1h", "timeout server 1h",
		"timeout client-fin 30s", "timeout http-request 30s", "timeout http-keep-alive 1m", "retries 2", "option redispatch 1",
	} {
		r.line("%s", line)
	}
	r.config.Text = r.text.String() + proxies
	return &GatewayConfig{*r.config, r.allowed}, r.err
}

func (r *gatewayRenderer) gatewayGlobal() {
	r.section("global")
	r.line("maxconn %d", 3*gatewayConnections+64) // a peer's HTTP connection passes three frontends
	r.line("no strict-limits")
	r.line("nbthread %d", min(max(1, (r.spec.GetCpuMilli()+999)/1000), 64))
	r.line("stats socket unix@%s mode 600 level admin", AdminSocket)
	r.line("stats timeout 24d")
	r.line("server-state-file %s", GatewayStateFile)
	r.line("httpclient.ssl.verify none") // the client is unused, and loading the system's CAs slows every reload
	r.line("tune.ssl.cachesize 0")       // a resumed session would skip the check against the caller's bundle
	r.line("ssl-default-bind-options ssl-min-ver TLSv1.3 no-tls-tickets")
	r.line("ssl-default-server-options ssl-min-ver TLSv1.3")
	if r.gateway.Root {
		r.line("uid %d", nobody)
		r.line("gid %d", nobody)
	}
}

func gatewayAddress(a netip.AddrPort) string {
	if a.Addr().Is4() {
		return "ipv4@" + a.String()
	}
	return "ipv6@" + a.Addr().String() + a.String()[strings.LastIndexByte(a.String(), ':'):]
}

// listen starts a frontend on a port of each address.
func (r *gatewayRenderer) listen(name string, port uint32) {
	r.section("frontend %s", name)
	for _, a := range r.gateway.Addresses {
		r.line("bind %s", gatewayAddress(netip.AddrPortFrom(a, uint16(port))))
	}
	r.line("maxconn %d", gatewayConnections)
}

// fromPeers renders the path from peers to the exported services.
func (r *gatewayRenderer) fromPeers() {
	r.listen("peers", r.spec.GetPort())
	r.line("tcp-request inspect-delay 10s")
	r.line("tcp-request content accept if { req.ssl_hello_type 1 }")
	for _, p := range r.gateway.Routes.GetPeers() {
		r.line("use_backend hop_%s if { req.ssl_sni -m beg %[1]s- }", digest(p.GetRegion()))
	}
	for _, p := range r.gateway.Routes.GetPeers() {
		r.fromPeer(p)
	}
	r.exportedHTTP()
	for _, e := range r.gateway.Routes.GetExports() {
		r.exportBackend(e, "")
		for _, region := range e.GetPeers() {
			if r.meshed(e) {
				r.exportBackend(e, region)
			}
		}
	}
}

func (r *gatewayRenderer) fromPeer(p *berthv1.GatewayPeer) {
	label := digest(p.GetRegion())
	r.section("backend hop_%s", label)
	r.line("server local unix@from_%s.sock send-proxy-v2", label) // without a source address, sendExport has no effect
	r.section("frontend from_%s", label)
	r.line("bind unix@from_%s.sock mode 666 accept-proxy ssl crt %s ca-file %s verify required alpn %s",
		label, r.certificate, r.file(".pem", []byte(p.GetInfo().GetBundle())), gatewayALPN)
	r.line("unique-id-format %%b")
	// Only the peer's gateways may call, and one on a tenant network only its own namespace.
	callers := map[string]bool{}
	for _, e := range r.gateway.Routes.GetExports() {
		if !slices.Contains(e.GetPeers(), p.GetRegion()) {
			continue
		}
		acl := "may_" + digest(e.GetNamespace())
		if _, known := callers[acl]; !known {
			callers[acl] = false
			for _, g := range p.GetInfo().GetGateways() {
				if namespace, name, _ := strings.Cut(g.GetId(), "/"); !g.GetTenant() || namespace == e.GetNamespace() {
					callers[acl] = true
					r.line("acl %s ssl_c_s_dn(description),hex -m str %s", acl, r.pattern("spiffe://"+p.GetInfo().GetTrustDomain()+"/ns/"+namespace+"/peer_gateway/"+name))
				}
			}
		}
		if backend := exportName(e, ""); callers[acl] {
			r.allowed["from_"+label+" "+backend] = true
			if r.meshed(e) {
				backend = exportName(e, p.GetRegion())
			}
			r.line("use_backend %s if %s { ssl_fc_sni -m beg %s-%s. }", backend, acl, label, digest(e.GetNamespace(), e.GetName()))
		}
	}
}

// exportName returns the backend of an export, for calls from a region if that matters.
func exportName(e *berthv1.GatewayExport, region string) string {
	name := "export_" + digest(e.GetNamespace(), e.GetName())
	if region != "" {
		name += "." + digest(region)
	}
	return name
}

// instances returns the ready instances of an export that the replica can reach.
func (r *gatewayRenderer) instances(e *berthv1.GatewayExport) map[netip.AddrPort]*berthv1.ServiceInstance {
	all := map[netip.AddrPort]*berthv1.ServiceInstance{}
	for _, i := range r.gateway.Instances[e.GetNamespace()+"/"+e.GetName()] {
		onNetwork := i.GetNetwork() == r.gateway.Network || slices.ContainsFunc(i.GetAddresses(), func(a *berthv1.TenantAddress) bool { return a.GetNetwork() == r.gateway.Network })
		if a := (&Input{Network: r.gateway.Network}).address(i); a.IsValid() && i.GetReady() && onNetwork && serves(i, "tcp") {
			all[a] = i
		}
	}
	return all
}

func (r *gatewayRenderer) meshed(e *berthv1.GatewayExport) bool {
	return slices.ContainsFunc(r.gateway.Instances[e.GetNamespace()+"/"+e.GetName()], (*berthv1.ServiceInstance).GetMesh)
}

func (r *gatewayRenderer) exportBackend(e *berthv1.GatewayExport, region string) {
	name := exportName(e, region)
	r.section("backend %s", name)
	r.instanceServers(name, e, region, poolServer{name: "http", arguments: "http unix@exports.sock " + sendExport + " weight 0"})
	r.line("use-server http if { ssl_fc_alpn -m str %s }", gatewayALPN)
	r.section("backend http_%s", name)
	r.line("mode http")
	r.retryIdempotent()
	r.instanceServers("http_"+name, e, region)
}

// instanceServers lists servers and an export's instances. Those in the mesh need the identity for a region's calls.
func (r *gatewayRenderer) instanceServers(backend string, e *berthv1.GatewayExport, region string, servers ...poolServer) {
	r.line("balance roundrobin")
	tls := ""
	if svid := r.gateway.ForPeers[region]; svid != nil {
		tls = " ssl verify required ssl-min-ver TLSv1.3 crt " + r.keyPair("for-"+digest(region), svid.GetChain()+"\n"+svid.GetKey()) +
			" ca-file " + r.file(".pem", []byte(svid.GetBundle()))
		r.preload(tls)
	}
	instances := r.instances(e)
	for _, a := range slices.SortedFunc(maps.Keys(instances), netip.AddrPort.Compare) {
		target := gatewayAddress(a)
		if instances[a].GetMesh() {
			if tls == "" {
				continue
			}
			target += tls + " alpn " + meshALPN + " verifyhost " + r.name(e.GetName()+"."+e.GetNamespace()+".berth")
		}
		servers = append(servers, poolServer{name: digest(target), arguments: digest(target) + " " + target + " weight 1", weight: 1})
	}
	r.pool(pool{backend: backend, servers: servers})
}
