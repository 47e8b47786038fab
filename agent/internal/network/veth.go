package network

import (
	"context"
	"errors"
	"net"
	"net/netip"

	"github.com/berthd/berth/agent/internal/network/netns"
)

// Veth is a logical port of a network namespace that does not belong to an allocation.
type Veth struct {
	// Device is the host's end, and Index is N in the name ethN of the other end.
	Device    string
	Index     int
	Port      string
	MAC       string
	MTU       uint32
	Addresses []netip.Prefix
}

// Ensure creates, configures and plugs the port. plugged is the result of Chassis.Ports.
func (v Veth) Ensure(ctx context.Context, c Chassis, ns netns.Namespace, plugged map[string]string) error {
	_, missing := net.InterfaceByName(v.Device)
	if missing != nil { // Open vSwitch does not reopen a device
		if err := c.Unplug(ctx, v.Device); err != nil {
			return err
		}
	}
	p := tenantPort{Device: v.Device, Index: v.Index, MAC: v.MAC, MTU: v.MTU, Addresses: v.Addresses}
	if err := p.create(ns, c.Userspace()); err != nil || missing == nil && plugged[v.Device] == v.Port {
		return err
	}
	return c.Plug(ctx, v.Device, v.Port)
}

// Remove undoes Ensure. It needs only Device.
func (v Veth) Remove(ctx context.Context, c Chassis) error {
	return errors.Join(c.Unplug(ctx, v.Device), removeLink(v.Device))
}

// HideHost makes the host's own network stack ignore a device that leads to a tenant network.
func HideHost(device string) error { return hideHost(device) }
