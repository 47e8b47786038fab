package haproxy

import (
	_ "embed" // for hold.lua
	"fmt"
	"net/netip"
	"slices"
	"strings"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

//go:embed hold.lua
var holdScript []byte

const (
	// nobody is the user and group of the workers.
	nobody = 65534
	// sessionCacheSize is small because every worker allocates the whole cache, and most clients resume by ticket.
	sessionCacheSize = 1000
	// replacedVariable is set in a worker before a reload. It distinguishes that from a shutdown.
	replacedVariable = "proc.replaced"
	// inboundHops is the largest number of frontends that a call from the mesh passes.
	inboundHops = 3
	// defaultBufferSize is HAProxy's. bufferReserve is the part of a buffer that is kept for added headers.
	defaultBufferSize, bufferReserve = 16 << 10, 1 << 10
)

// Input determines a replica's configuration.
type Input struct {
	// Spec must have its defaults.
	Spec   *berthv1.LoadBalancer
	Status *berthv1.LoadBalancerStatus
	// Salt is the same on all replicas, and unknown to clients.
	Salt string
	// Network is the replica's tenant network, if it has one.
	Network string
	// Binds are the addresses to listen on, for the ports that Ports returns.
	Binds []netip.AddrPort
	// Health is the address that ReplicaCheck probes, if valid.
	Health netip.AddrPort
	// Instances is indexed by service.
	Instances map[string][]*berthv1.ServiceInstance
	// Certificates holds the chain and key in PEM form for each variable in Status.
	Certificates map[string]string
	// Root reports whether HAProxy starts as root, so that its workers must drop privileges.
	Root bool
	// Layouts is the Config.Layouts that HAProxy runs, if any.
	Layouts Layouts

	// Namespace is the replica's. Services of others are named by ServiceKey.
	Namespace string
	// SVID is the replica's identity in the mesh. Without one, it does not use meshed instances.
	SVID *berthv1.SVID
	// Policies is indexed by the services of Inbound and of listeners with mesh_service. Nil allows nothing.
	Policies map[string]*berthv1.ServicePolicy
	// Sidecar is set for a sidecar, whose listeners are its upstreams. The remaining fields are for sidecars.
	Sidecar bool
	Inbound []Inbound
	// Host, if valid, replaces the loopback address of an instance on the same node.
	Host netip.Addr
	// Program identifies the version of HAProxy's file.
	Program string
}

// Config is a rendered configuration.
type Config struct {
	// ID changes whenever a change needs a reload. Info reports the ID of a running worker.
	ID string
	// Revision also covers routes, policies and certificates, but neither instances nor the identity.
	Revision string
	// Text is the content of ConfigFile.
	Text string
	// Files holds the files that Text refers to.
	Files    map[string][]byte
	Backends []Backend
	// Listeners maps the names of frontends to those of their listeners.
	Listeners map[string]string
	// Inbound maps the names of frontends to the services of the mesh that they provide.
	Inbound map[string]string
	Layouts Layouts
	runtimeState
}

// Backend is a route that forwards.
type Backend struct {
	Name    string
	Route   *berthv1.Route
	HTTP    bool
	Servers []Server

	// meshTLS and tls hold the options of the servers in the mesh and outside it.
	meshTLS, tls string
	// retired marks a removed route that may still have requests.
	retired bool
	// http1 marks the second backend of a route with HTTP/2, which forwards WebSockets over HTTP/1.1.
	http1 bool
}

// HoldName returns the name of the HAProxy backend in which the route's requests wait while it has no
// server. Its only server takes the released requests back to the listener.
func (b Backend) HoldName() string { return b.Name + "_hold" }

// standbyVariable is true while a server is a standby instance.
func (b Backend) standbyVariable() string { return "proc.standby_" + b.Name }

func (b Backend) hasStandby() bool {
	return slices.ContainsFunc(b.Servers, func(s Server) bool { return s.Standby })
}

// renderer renders one Input.
type renderer struct {
	writer
	in     *Input
	config *Config
	// tls holds the options of a bind or a server in the mesh. It is empty without an identity.
	tls string
	// preloads holds the arguments of preload.
	preloads []string
	// revision holds the changeable settings that are not in a file.
	revision strings.Builder
	// slotName is the slot that is being rendered, and slotValues the number of its variables.
	slotName   string
	slotValues int
	// checks reports whether a slot has a check of fixed addresses.
	checks bool
}

// Render returns the configuration for an input. All its paths are relative to the working directory.
func Render(in *Input) (*Config, error) {
	r := &renderer{in: in, config: newConfig()}
	r.identity()
	for _, s := range in.Inbound {
		r.inbound(s)
	}
	listeners := withACMEListener(in.Spec.GetListeners())
	for _, l := range listeners {
		r.listener(l)
	}
	r.statusTable()
	r.preloadSection()
	if in.Sidecar && len(in.Inbound)+len(listeners) == 0 { // HAProxy needs a listener
		r.section("frontend unused")
		r.line("bind unix@unused.sock mode 600")
		r.line("timeout client 1s")
	}
	if in.Health.IsValid() {
		r.section("frontend health")
		r.line("mode http")
		r.line("bind %s", r.bindAddress(in.Health))
		r.line("maxconn 16")
		r.line("timeout client 5s")
		r.line("http-request return status 200")
	}
	proxies := r.text.String()
	r.text.Reset()
	r.global(listeners)
	r.identify()
	r.section("defaults")
	r.line("option dontlognull")
	r.line("timeout connect 5s")
	r.line("timeout server 2d")
	r.config.Text = r.text.String() + proxies
	if r.err != nil {
		return nil, r.err
	}
	return r.config, nil
}

func (r *renderer) global(listeners []*berthv1.Listener) {
	connections := 64
	for _, l := range listeners {
		connections += 2 * int(l.GetMaxConnections()) // a released request has a second connection
		if l.GetMeshService() != "" {
			connections += inboundHops * int(l.GetMaxConnections())
		}
	}
	if r.in.Sidecar { // one limit for all, because each possible connection costs memory
		connections = inboundHops * sidecarConnections
	}
	r.section("global")
	r.line("maxconn %d", connections)
	r.line("no strict-limits")
	r.line("nbthread %d", min(max(1, (r.in.Spec.GetCpuMilli()+999)/1000), 64))
	r.line("stats socket unix@%s mode 600 level admin", AdminSocket)
	r.line("stats timeout 24d")
	r.line("stats maxconn 32")
	r.line("log unix@%s format raw local0 debug", WakeSocket)
	r.line("lua-load-per-thread %s", r.file(".lua", holdScript))
	r.line("lua-load-per-thread %s", r.file(".lua", webSocketScript))
	r.line("lua-load-per-thread %s", r.file(".lua", trailerScript))
	r.line("tune.lua.session-timeout 0")
	r.line("httpclient.ssl.verify none") // the client is unused, and loading the system's CAs slows every reload
	r.line("ssl-default-bind-options ssl-min-ver TLSv1.2")
	r.line("tune.pattern.cache-size 0") // most keys contain a path, so the cache would only cost memory
	if r.checks {
		r.line("max-spread-checks 50") // a failing address gets traffic until its first check
	}
	r.headerLimits()
	if r.in.Sidecar {
		r.line("# program %s", digest(r.in.Program))
	}
	// Listeners share the cache, so a session from another listener would skip the check of the client.
	if r.in.Sidecar || slices.ContainsFunc(listeners, verifiesClients) {
		r.line("tune.ssl.cachesize 0")
	} else {
		r.line("tune.ssl.cachesize %d", sessionCacheSize)
	}
	if r.in.Root {
		r.line("uid %d", nobody)
		r.line("gid %d", nobody)
	}
	for _, v := range r.config.variables {
		r.dynamic("set-var %s %s", v.name, v.expression)
	}
}

func (r *renderer) headerLimits() {
	// HAProxy counts pseudo-headers and the added ones, and stores each header with a descriptor.
	const defaultHeaders, addedHeaders, descriptorSize = 100, 32, 8
	headers := defaultHeaders
	if limit := r.in.Spec.GetMaxHeaders(); limit > 0 {
		headers = int(limit) + addedHeaders
		r.line("tune.http.maxhdr %d", headers)
	}
	if size := int(r.in.Spec.GetMaxHeaderKib()) << 10; size > 0 {
		r.config.bufferSize = size + headers*descriptorSize + bufferReserve
	}
	if slices.ContainsFunc(r.in.Spec.GetListeners(), verifiesClients) { // a request's body may fill the rest
		r.config.bufferSize += certificateReserve
		r.line("tune.maxrewrite %d", bufferReserve+certificateReserve)
	}
	r.line("tune.bufsize %d", r.config.bufferSize)
}

// FilePrefix starts the names in Config.Files.
const FilePrefix = "file-"

// file adds a file and returns its name.
func (r *renderer) file(extension string, content []byte) string {
	name := FilePrefix + digest(string(content)) + extension
	r.config.Files[name] = content
	return name
}

// bindAddress returns the arguments of bind for an address that the host need not have yet.
func (r *renderer) bindAddress(address netip.AddrPort) string {
	if address.Addr().Zone() != "" {
		r.fail(fmt.Errorf("cannot listen on %.80q: the address has a zone", address))
	}
	return address.String() + " transparent"
}
