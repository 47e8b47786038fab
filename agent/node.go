package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"runtime"
	"slices"
	"sort"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/agent/internal/core/inventory"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/engine/haproxy"
	"github.com/berthd/berth/internal/fleet/checkfiles"
	"github.com/berthd/berth/internal/lib/startup"
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// probeTimeout bounds a driver's Probe.
	probeTimeout = 10 * time.Second
	// probeRetry is the initial delay before probing an unresponsive driver again. It doubles with
	// each failure. No work is placed on the driver until it responds.
	probeRetry = time.Second
)

// watch fingerprints the node periodically and reports changes until ctx is cancelled. responded is
// the result of the previous fingerprint.
func (a *Agent) watch(ctx context.Context, responded bool) {
	retryDelay := probeRetry
	for {
		wait := a.cfg.Watch
		if responded {
			retryDelay = probeRetry
		} else {
			wait = min(retryDelay, wait)
			retryDelay = 2 * wait
		}
		if !a.followHardware(ctx, wait) {
			return
		}
		responded = a.fingerprint(ctx)
	}
}

// fingerprint reads the inventory and probes the drivers. It reports whether all drivers responded.
func (a *Agent) fingerprint(ctx context.Context) (responded bool) {
	reading := a.inventory.Read(ctx)
	a.devices.addTo(reading)
	for _, nic := range reading.Hardware.GetNics() {
		nic.Addresses = slices.DeleteFunc(nic.Addresses, a.announcer.Added)
	}
	infos, responded := a.probe(ctx)
	storages := a.storages.attributes(ctx)
	a.volumes.Probe(ctx)
	a.pools.Probe(ctx)
	if ctx.Err() != nil && a.node.Load() != nil {
		return responded // the reading may be incomplete
	}
	n := a.buildNode(reading, infos)
	maps.Copy(n.Attributes, storages)
	maps.Copy(n.Attributes, a.network.Attributes())
	if n.Attributes["driver.exec"] == "true" { // replicas are exec tasks
		maps.Copy(n.Attributes, a.balancers.Attributes(ctx))
	}
	if n.Attributes[haproxy.Attribute] == "true" { // servers at feature level 4 constrain replicas by it
		n.Attributes[haproxy.Attribute+".feature_level"] = fmt.Sprint(berthv1.FeatureLevel())
	}
	a.nodeMu.Lock()
	defer a.nodeMu.Unlock()
	if old := a.node.Load(); old != nil { // readNetwork maintains these
		n.Address, n.HostAddresses, n.HostNetworks, n.HostPorts = old.GetAddress(), old.GetHostAddresses(), old.GetHostNetworks(), old.GetHostPorts()
	}
	a.hardware = reading.Hardware
	n.Hardware = a.offeredHardware(n.GetHostPorts())
	a.followNICs(n)
	a.addAgentState(n)
	a.publish(n)
	return responded
}

// republish publishes the node again with the agent's current settings and conditions.
func (a *Agent) republish() {
	a.nodeMu.Lock()
	defer a.nodeMu.Unlock()
	n := proto.CloneOf(a.node.Load())
	a.addAgentState(n)
	a.publish(n)
}

// publish stores n and notifies the servers if it has changed. The caller holds nodeMu.
func (a *Agent) publish(n *berthv1.Node) {
	old := a.node.Swap(n)
	a.warnUnhealthy(old, n)
	a.logDeviceProblems(old.GetHardware(), n.GetHardware())
	a.mu.Lock()
	client := a.client
	a.mu.Unlock()
	if old != nil && client != nil && !proto.Equal(old, n) {
		a.log.Info("the node has changed", "fields", changedFields(old, n))
		client.NodeChanged()
	}
}

// warnUnhealthy logs the drivers that are unhealthy at startup or have become so. Only the latter is a
// warning, because a host needs the programs of only the drivers that it uses.
func (a *Agent) warnUnhealthy(old, n *berthv1.Node) {
	log := a.log.Warn
	if old == nil {
		log = a.log.Info
	}
	for _, d := range n.GetDrivers() {
		if !d.GetHealthy() && old.GetAttributes()["driver."+d.GetName()] != "false" {
			log("driver is unhealthy; its tasks are not placed on this node", "driver", d.GetName(), "reason", d.GetMessage())
		}
	}
}

// changedFields lists the differences between two node descriptions.
func changedFields(old, n *berthv1.Node) []string {
	var fields []string
	if !proto.Equal(old.GetHardware(), n.GetHardware()) {
		fields = append(fields, "hardware")
	}
	for _, d := range n.GetDrivers() {
		for _, o := range old.GetDrivers() {
			if o.GetName() == d.GetName() && !proto.Equal(o, d) {
				fields = append(fields, "driver "+d.GetName()+": "+d.GetMessage())
			}
		}
	}
	for k, v := range n.GetAttributes() {
		if old.GetAttributes()[k] != v {
			fields = append(fields, k)
		}
	}
	for k := range old.GetAttributes() {
		if _, ok := n.GetAttributes()[k]; !ok {
			fields = append(fields, k)
		}
	}
	if old.GetAddress() != n.GetAddress() || !slices.Equal(old.GetHostAddresses(), n.GetHostAddresses()) {
		fields = append(fields, "addresses")
	}
	if !maps.Equal(old.GetAnnouncements(), n.GetAnnouncements()) {
		fields = append(fields, "announcements")
	}
	if !proto.Equal(&berthv1.Node{Sites: old.GetSites()}, &berthv1.Node{Sites: n.GetSites()}) {
		fields = append(fields, "sites")
	}
	if !slices.EqualFunc(old.GetHostPorts(), n.GetHostPorts(), sameHostPort) {
		fields = append(fields, "host ports")
	}
	if !slices.Equal(old.ConditionTypes(), n.ConditionTypes()) {
		fields = append(fields, "conditions")
	}
	sort.Strings(fields)
	return fields
}

// buildNode builds the node from the inventory, the driver probes and the configuration.
func (a *Agent) buildNode(r *inventory.Reading, infos []*berthv1.DriverInfo) *berthv1.Node {
	n := &berthv1.Node{
		Id: a.store.NodeID(), Name: a.cfg.Name, Pool: a.cfg.Pool, Arch: r.Arch,
		Attributes: maps.Clone(r.Attributes),
		Hardware:   r.Hardware, Drivers: infos,
		Address: a.cfg.Address, MinPort: a.cfg.MinPort, MaxPort: a.cfg.MaxPort, ReservedPorts: a.cfg.Reserved.Ports,
		Version: a.cfg.Version, BootId: r.BootID, FeatureLevel: berthv1.FeatureLevel(),
	}
	n.Name = cmp.Or(n.Name, r.Hostname)
	if n.Name == "" {
		n.Name, _ = os.Hostname()
	}
	n.Arch = cmp.Or(n.Arch, runtime.GOARCH)
	if n.Address == "" {
		n.Address = a.defaultAddress(n.GetHardware().GetNics())
	}
	a.cfg.Repair.advertise(n)
	a.addOldDefaults(n.Attributes)
	for _, d := range infos {
		prefix := "driver." + d.GetName()
		n.Attributes[prefix] = strconv.FormatBool(d.GetHealthy())
		if d.GetVersion() != "" {
			n.Attributes[prefix+".version"] = d.GetVersion()
		}
		for k, v := range d.GetAttributes() {
			n.Attributes[prefix+"."+k] = v
		}
	}
	return n
}

// addAgentState adds the agent's settings and conditions to the node.
func (a *Agent) addAgentState(n *berthv1.Node) {
	n.Announcements = a.announcer.Report()
	n.Volumes, n.StoragePools = a.volumes.List(), a.pools.Pools()
	settings := a.reloadable.Load()
	n.Meta, n.Taints = settings.meta, a.withPressureTaint(settings.taints)
	if a.conditions != nil {
		a.conditions.AddTo(n)
	}
	delete(n.Attributes, inventory.AttrClockSkew)
	if ahead, skewed := a.clock.skew(); skewed {
		n.Attributes[inventory.AttrClockSkew] = ahead.String()
	}
	a.pools.SetAttributes(n.Attributes)
	a.chassis.SetAttributes(n.Attributes)
	a.sites.AddTo(n)
	a.addPlace(n)
	n.Attributes[inventory.AttrAgentVersion] = a.cfg.Version
	delete(n.Attributes, inventory.AttrDNSAddress)
	if address := a.dnsAddress.Load(); address != nil && *address != "" {
		n.Attributes[inventory.AttrDNSAddress] = *address
	}
	if a.cfg.MetricsAddress != "" {
		n.Attributes[berthv1.AttributeMetricsAddress] = a.cfg.MetricsAddress
	}
	if dir := checkfiles.Dir(); dir != "" {
		n.Attributes[berthv1.AttributeCheckFiles] = dir
	}
	if len(a.cfg.Backups) > 0 {
		n.Attributes[storagekind.AttributeDestinations] = "true"
	}
	if a.cfg.Region != "" {
		n.Attributes[inventory.AttrRegion] = a.cfg.Region
	}
}

// probe probes all drivers concurrently. all reports whether every driver responded.
func (a *Agent) probe(ctx context.Context) (infos []*berthv1.DriverInfo, all bool) {
	infos = make([]*berthv1.DriverInfo, len(a.cfg.Drivers))
	var unresponsive atomic.Bool
	var wg sync.WaitGroup
	for i, d := range a.cfg.Drivers {
		wg.Go(func() {
			defer a.timeProbe(d.Info().Name)()
			var err error
			if infos[i], err = probeOne(ctx, d); err != nil {
				unresponsive.Store(true)
				a.log.Warn("a driver probe failed; retrying", "driver", infos[i].GetName(), "error", err,
					"while", startup.While(func() bool { return a.node.Load().GetAttributes()["driver."+d.Info().Name] != "true" }))
			}
		})
	}
	wg.Wait()
	sort.Slice(infos, func(i, j int) bool { return infos[i].GetName() < infos[j].GetName() })
	return infos, !unresponsive.Load()
}

// probeOne reports an unresponsive driver as unhealthy, and also returns the error.
func probeOne(ctx context.Context, d drivers.Driver) (*berthv1.DriverInfo, error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	info, err := d.Probe(ctx)
	if errors.Is(err, context.DeadlineExceeded) {
		err = fmt.Errorf("no response within %v", probeTimeout)
	}
	if err != nil {
		info = &berthv1.DriverInfo{Message: problem.From(err).Error()}
	} else {
		info = proto.CloneOf(info)
	}
	driverInfo := d.Info()
	info.Name = driverInfo.Name
	info.Version = cmp.Or(info.Version, driverInfo.Version)
	if len(info.GetCapabilities()) == 0 {
		for _, c := range driverInfo.Capabilities {
			info.Capabilities = append(info.Capabilities, string(c))
		}
	}
	return info, err
}

// routeAddress returns the source address of the default route, or "". It sends no packets.
func (a *Agent) routeAddress() string {
	for _, target := range []string{"192.0.2.1:9", "[2001:db8::1]:9"} {
		conn, err := net.Dial("udp", target)
		if err != nil {
			continue
		}
		ip := conn.LocalAddr().(*net.UDPAddr).IP
		conn.Close()
		if !ip.IsLoopback() && !ip.IsUnspecified() && !a.announcer.Added(ip.String()) {
			return ip.String()
		}
	}
	return ""
}

// defaultAddress returns the source address of the default route. It falls back to the first
// address of a NIC that is up, and then to loopback.
func (a *Agent) defaultAddress(nics []*berthv1.Nic) string {
	if address := a.routeAddress(); address != "" {
		return address
	}
	for _, nic := range nics {
		for _, addr := range nic.GetAddresses() {
			ip, _, err := net.ParseCIDR(addr)
			if err == nil && nic.GetUp() && ip.IsGlobalUnicast() {
				return ip.String()
			}
		}
	}
	return "127.0.0.1"
}
