package agent

import (
	"context"
	"net"
	"path/filepath"

	"github.com/berthd/berth/agent/internal/device/fabric"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// newFabric returns the prober of the node's place in the network. It returns nil unless the node offers the host's own
// devices: simulated nodes share one host, and have racks instead.
func (a *Agent) newFabric() *fabric.Prober {
	if a.devices.nvidia == nil {
		return nil
	}
	return fabric.New(fabric.Config{File: filepath.Join(a.cfg.DataDir, "agent", "place.json"), Log: a.log, OnChange: a.republish})
}

// runFabric discovers the node's switch and spine until ctx is cancelled.
func (a *Agent) runFabric(ctx context.Context) {
	if a.fabric != nil {
		a.fabric.Run(ctx)
	}
}

// addPlace sets the attributes of the node's place.
func (a *Agent) addPlace(n *berthv1.Node) {
	if a.fabric == nil {
		return
	}
	if domain, known := a.devices.nvidia.NVLinkDomain(); known {
		a.fabric.SetNVLink(domain)
	}
	a.fabric.SetAttributes(n.Attributes)
}

// followNICs tells the prober which interfaces lead to the network: the physical ones, or else the one with the node's
// address. A workload could announce any switch on the others.
func (a *Agent) followNICs(n *berthv1.Node) {
	if a.fabric == nil {
		return
	}
	nics, anyUp := map[string]fabric.NIC{}, false
	for _, nic := range n.GetHardware().GetNics() {
		nics[nic.GetName()], anyUp = fabric.NIC{Up: nic.GetUp(), SpeedMbit: nic.GetSpeedMbit()}, anyUp || nic.GetUp()
	}
	if !anyUp {
		if name := interfaceWith(net.ParseIP(n.GetAddress())); name != "" {
			nics[name] = fabric.NIC{Up: true}
		}
	}
	a.fabric.SetNICs(nics)
}

// interfaceWith returns the name of the interface that has an address, or "".
func interfaceWith(ip net.IP) string {
	interfaces, _ := net.Interfaces() // after an error, the switch remains unknown
	for _, i := range interfaces {
		addresses, _ := i.Addrs()
		for _, address := range addresses {
			if prefix, ok := address.(*net.IPNet); ok && prefix.IP.Equal(ip) {
				return i.Name
			}
		}
	}
	return ""
}
