package plugins

import (
	"net/netip"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/drivers"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func convertAll[From, To any](list []From, convert func(From) To) (out []To) {
	for _, v := range list {
		out = append(out, convert(v))
	}
	return out
}

func networkToWire(n drivers.Network) *berthv1.DriverNetwork {
	return &berthv1.DriverNetwork{
		Namespace: n.Namespace, Hostname: n.Hostname, Bridge: n.Bridge, PortsMapped: n.PortsMapped,
		Addresses: convertAll(n.Addresses, netip.Prefix.String), Taps: convertAll(n.Taps, tapToWire),
	}
}

func networkFromWire(w *berthv1.DriverNetwork) drivers.Network {
	n := drivers.Network{Namespace: w.GetNamespace(), Hostname: w.GetHostname(), Bridge: w.GetBridge(), PortsMapped: w.GetPortsMapped()}
	n.Taps = convertAll(w.GetTaps(), tapFromWire)
	for _, text := range w.GetAddresses() {
		if address, err := netip.ParsePrefix(text); err == nil {
			n.Addresses = append(n.Addresses, address)
		}
	}
	return n
}

func tapToWire(t drivers.Tap) *berthv1.DriverTap {
	return &berthv1.DriverTap{
		Network: t.Network, Name: t.Name, Mac: t.MAC, Mtu: t.MTU, NoOffloads: t.NoOffloads,
		Addresses: t.Addresses, Routers: t.Routers, DnsServers: t.DNSServers,
	}
}

func tapFromWire(t *berthv1.DriverTap) drivers.Tap {
	return drivers.Tap{
		Network: t.GetNetwork(), Name: t.GetName(), MAC: t.GetMac(), MTU: t.GetMtu(), NoOffloads: t.GetNoOffloads(),
		Addresses: t.GetAddresses(), Routers: t.GetRouters(), DNSServers: t.GetDnsServers(),
	}
}

func volumeToWire(v drivers.Volume) *berthv1.DriverVolume {
	return &berthv1.DriverVolume{
		Name: v.Name, Blockdev: v.Blockdev, Secrets: v.Secrets, SizeMib: v.SizeMiB,
		Shared: v.Shared, ReadOnly: v.ReadOnly, Iops: v.IOPS, BandwidthMib: v.BandwidthMiB,
		Id: v.ID, Thick: v.Thick, Blank: v.Blank,
	}
}

func volumeFromWire(v *berthv1.DriverVolume) drivers.Volume {
	return drivers.Volume{
		Name: v.GetName(), Blockdev: v.GetBlockdev(), Secrets: v.GetSecrets(), SizeMiB: v.GetSizeMib(),
		Shared: v.GetShared(), ReadOnly: v.GetReadOnly(), IOPS: v.GetIops(), BandwidthMiB: v.GetBandwidthMib(),
		ID: v.GetId(), Thick: v.GetThick(), Blank: v.GetBlank(),
	}
}

func mountToWire(m drivers.Mount) *berthv1.DriverMount {
	return &berthv1.DriverMount{Source: m.Source, Destination: m.Destination, ReadOnly: m.ReadOnly, Propagation: m.Propagation, Populate: m.Populate}
}

func mountFromWire(m *berthv1.DriverMount) drivers.Mount {
	return drivers.Mount{Source: m.GetSource(), Destination: m.GetDestination(), ReadOnly: m.GetReadOnly(), Propagation: m.GetPropagation(), Populate: m.GetPopulate()}
}

func deviceNodeToWire(d drivers.DeviceNode) *berthv1.DriverDeviceNode {
	return &berthv1.DriverDeviceNode{HostPath: d.HostPath, Path: d.Path, Type: d.Type, Major: d.Major, Minor: d.Minor, Permissions: d.Permissions}
}

func deviceNodeFromWire(d *berthv1.DriverDeviceNode) drivers.DeviceNode {
	return drivers.DeviceNode{
		HostPath: d.GetHostPath(), Path: d.GetPath(), Type: d.GetType(),
		Major: d.GetMajor(), Minor: d.GetMinor(), Permissions: d.GetPermissions(),
	}
}

func ociHookToWire(h drivers.OCIHook) *berthv1.DriverOCIHook {
	return &berthv1.DriverOCIHook{Stage: h.Stage, Path: h.Path, Args: h.Args, Env: h.Env, Timeout: durationpb.New(h.Timeout)}
}

func ociHookFromWire(h *berthv1.DriverOCIHook) drivers.OCIHook {
	return drivers.OCIHook{Stage: h.GetStage(), Path: h.GetPath(), Args: h.GetArgs(), Env: h.GetEnv(), Timeout: h.GetTimeout().AsDuration()}
}

func ownedFileToWire(f drivers.OwnedFile) *berthv1.DriverOwnedFile {
	return &berthv1.DriverOwnedFile{Dir: f.Dir, Name: f.Name, Owner: f.Owner}
}

func ownedFileFromWire(f *berthv1.DriverOwnedFile) drivers.OwnedFile {
	return drivers.OwnedFile{Dir: f.GetDir(), Name: f.GetName(), Owner: f.GetOwner()}
}

func healthCheckToWire(c *drivers.HealthCheck) *berthv1.Check {
	if c == nil {
		return nil
	}
	return &berthv1.Check{
		Command: c.Command, Interval: durationpb.New(c.Interval), Timeout: durationpb.New(c.Timeout),
		StartPeriod: durationpb.New(c.StartPeriod), FailureThreshold: c.Retries,
	}
}

func healthCheckFromWire(c *berthv1.Check) *drivers.HealthCheck {
	if c == nil {
		return nil
	}
	return &drivers.HealthCheck{
		Command: c.GetCommand(), Interval: c.GetInterval().AsDuration(), Timeout: c.GetTimeout().AsDuration(),
		StartPeriod: c.GetStartPeriod().AsDuration(), Retries: c.GetFailureThreshold(),
	}
}
