package network

import (
	"encoding/json"
	"log/slog"
	"net/netip"
	"os"
	"sync"
	"time"

	"github.com/berthd/berth/agent/internal/core/discovery"
	"github.com/berthd/berth/agent/internal/network/dns"
	"github.com/berthd/berth/internal/lib/reexec"
)

const (
	standbyName = "berth-dns"
	permitPoll  = 50 * time.Millisecond
)

// StandbyHelper is the process that answers DNS queries while the agent is down.
var StandbyHelper = reexec.Named(standbyName, func() int {
	_ = os.WriteFile("/proc/self/comm", []byte(standbyName), 0)
	runStandby(json.NewDecoder(os.Stdin))
	return 0
})

// runStandby reads updates until the agent's end of the pipe closes. It then answers from the
// agent's saved names, until no allocation's permit is left.
func runStandby(updates *json.Decoder) {
	var cfg StandbyConfig
	_ = updates.Decode(&cfg) // after an error, there are no updates either
	all := map[string]standbyUpdate{}
	for {
		var u standbyUpdate
		if updates.Decode(&u) != nil {
			break
		}
		all[u.Alloc] = u
		if u.Permit == "" {
			delete(all, u.Alloc)
		}
	}
	catalog := discovery.New()
	catalog.Disconnected(time.Unix(0, 0)) // no server is worth waiting for
	_ = catalog.LoadNames(cfg.NamesFile)  // without them, names in the zone fail with SERVFAIL
	node, hasNode := all[nodeListener]
	delete(all, nodeListener)
	names := dns.New(dns.Config{Address: node.Endpoint.Address.String(), TTL: cfg.TTL, Region: cfg.Region, Catalog: catalog, Log: slog.New(slog.DiscardHandler)})
	guests := map[netip.Addr]*endpoint{}
	for _, u := range all {
		guests[u.Endpoint.Guest] = &u.Endpoint
	}
	tenants := &tenantResolvers{names: names}
	tenants.dns64.load(cfg.ZonesDir)
	_ = tenants.zones.load(cfg.ZonesDir) // names in an unreadable zone are forwarded
	var wg sync.WaitGroup
	for _, u := range all {
		wg.Go(func() {
			serveWhilePermitted(u, func() (func(), error) {
				if u.Endpoint.Appliance != nil {
					return u.Endpoint.Appliance.listen(tenants)
				}
				if len(u.Endpoint.Ports) > 0 {
					if err := tenants.set(u.Alloc, &u.Endpoint); err != nil {
						return nil, err
					}
					return func() { tenants.remove(u.Alloc) }, nil
				}
				return u.Endpoint.listen(names, func(client netip.Addr) *endpoint { return guests[client] })
			})
		})
	}
	if hasNode && len(all) > 0 { // ends with the process
		go serveWhilePermitted(node, func() (func(), error) { return (&dns.Forwarder{Server: names}).Listen(node.Endpoint.Address) })
	}
	wg.Wait()
}

func serveWhilePermitted(u standbyUpdate, listen func() (stop func(), err error)) {
	permit, err := os.OpenFile(u.Permit, os.O_RDWR, 0)
	if err != nil {
		return
	}
	defer permit.Close()
	var stop func()
	for locked := tryLock(permit); locked; time.Sleep(permitPoll) {
		if _, err := os.Stat(u.Permit); err != nil {
			break
		}
		if stop == nil && u.Endpoint.Address.IsValid() {
			stop, _ = listen()     // retry on failure: an exiting agent may still hold the address
			_ = permit.Truncate(1) // a stopping agent waits for this
		}
	}
	if stop != nil {
		stop()
	}
}
