package agent

import (
	"context"
	"path/filepath"
	"sync"
	"time"

	"github.com/berthd/berth/agent/internal/network"
	"github.com/berthd/berth/agent/internal/network/dns"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// standbyConfig returns the settings of the process that serves DNS while the agent is down.
func (a *Agent) standbyConfig() network.StandbyConfig {
	dir := filepath.Join(a.cfg.DataDir, "agent", "dns")
	return network.StandbyConfig{Dir: dir, NamesFile: filepath.Join(dir, "names.pb"), ZonesDir: filepath.Join(dir, "zones"), Address: a.cfg.DNS.Address, TTL: a.cfg.DNS.TTL, Region: a.cfg.Region}
}

// serveNames loads the saved names, and serves DNS on the node's address until stop is called.
func (a *Agent) serveNames(ctx context.Context) (stop func()) {
	a.catalog.Disconnected(time.Now())
	if a.cfg.DNS.Address == "" {
		a.network.TakeOverNodeDNS()
		return func() {}
	}
	file := a.standbyConfig().NamesFile
	if err := a.catalog.LoadNames(file); err != nil {
		a.log.Warn("cannot load the saved DNS names; names resolve once a server is reachable", "error", err)
	}
	zone := a.catalog.Subscribe()
	zone.Want([]*berthv1.Topic{berthv1.ZoneTopic()})
	saveCtx, stopSaving := context.WithCancel(context.WithoutCancel(ctx))
	serveCtx, stopServing := context.WithCancel(context.WithoutCancel(ctx))
	var saver, server sync.WaitGroup
	saver.Go(func() { a.catalog.SaveNames(saveCtx, file, a.log) })
	server.Go(func() {
		a.network.TakeOverNodeDNS()
		responder := dns.New(dns.Config{Address: a.cfg.DNS.Address, TTL: a.cfg.DNS.TTL, Region: a.cfg.Region, Catalog: a.catalog, Log: a.log, Listening: a.setDNSAddress})
		_ = responder.Run(serveCtx)
	})
	return func() {
		stopSaving() // first, so that the standby process can take over as soon as the listener closes
		saver.Wait()
		stopServing()
		server.Wait()
		zone.Close()
	}
}

// noteContact receives the time of the last server contact, or the zero time while connected.
func (a *Agent) noteContact(lost time.Time) {
	a.catalog.Disconnected(lost)
	a.announcer.SetConnected(lost.IsZero())
	a.runner.Disconnected(lost)
}

// setDNSAddress records the DNS address for tasks to use; "" if there is none.
func (a *Agent) setDNSAddress(address string) {
	a.dnsAddress.Store(&address)
	a.republish()
}
