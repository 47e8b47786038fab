package machine

import (
	"cmp"
	"fmt"
	"net/netip"
	"strconv"
	"strings"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// ModeTenant is the mode that the driver sets for an interface on a tenant network.
const ModeTenant = "tenant"

// defaultMaxQueues limits an interface's queue pairs unless the config sets them.
const defaultMaxQueues = 8

// queuesOf returns the number of queue pairs of an interface that has a tap.
func queuesOf(n *berthv1.QemuNic, vcpus int) int {
	if requested := int(n.GetQueues()); requested != 0 {
		return requested
	}
	return min(vcpus, defaultMaxQueues)
}

// nics emits the interfaces, except passed-through virtual functions.
func (b *builder) nics(c *cpus) error {
	forwarded := false
	for i := range b.in.Nics {
		n := &b.in.Nics[i]
		id := NicID(n.Config.GetName())
		queues := 1
		if n.Config.GetMode() == "vf" {
			continue // see passthrough
		}
		b.begin(id)
		var err error
		switch n.Config.GetMode() {
		case "bridge":
			queues = queuesOf(n.Config, c.count)
			err = b.tap(n, id, i, queues)
		case ModeTenant:
			if n.Config.MultiQueue(b.in.Hardware.Version) {
				queues = queuesOf(n.Config, max(c.count, 2)) // a vCPU may be added
			}
			b.part.Tap, b.part.NoOffloads = n.Tap, n.NoOffloads
			err = b.tap(n, id, i, queues)
		default:
			err = b.nat(n, id, i, !forwarded)
			forwarded = forwarded || n.Tap == ""
		}
		if err == nil {
			err = b.nic(n, id, i, queues)
		}
		if err != nil {
			return err
		}
		b.end()
	}
	return nil
}

// nic emits the guest side of an interface.
func (b *builder) nic(n *Nic, id string, i, queues int) error {
	model := n.Config.GetModel()
	if model == "" || model == "virtio" {
		model = b.board.virtio("net")
	} else if b.board.microvm() {
		return invalid(fmt.Sprintf("nic[%d].model", i), "machine type %s supports only virtio interfaces", b.board.kind)
	}
	b.part.Down = !defaultTrue(n.Config.Link)
	p := props{{"driver", model}, {"id", id}, {"netdev", id}, {"mac", n.MAC}}
	if strings.HasPrefix(model, "virtio-") && queues > 1 {
		p = p.with("mq", true)
		// Two vectors per queue pair, one for config changes and one for the control queue.
		p = p.withIf(!b.board.microvm(), "vectors", 2*queues+2)
	}
	if strings.HasPrefix(model, "virtio-") {
		p = p.withIf(n.MTU > 0, "host_mtu", n.MTU)
		for _, offload := range []string{"csum", "gso", "host_tso4", "host_tso6", "host_ufo", "host_ecn"} {
			p = p.withIf(n.NoOffloads, offload, false)
		}
	}
	p = p.withIf(n.NoOffloads && model == "e1000e", "disable_vnet_hdr", 1)
	p = p.withIf(!b.board.microvm() && !(b.part.Boot > 0 && b.in.Host.NetworkROMs), "romfile", "")
	if model == "e1000" {
		// A conventional PCI device cannot attach to a PCIe port.
		return b.integratedDevice(p)
	}
	return b.pluggableDevice(p, -1)
}

// nat emits the netdev of an interface in mode "user": the tap of its router, or else QEMU's user-mode network.
func (b *builder) nat(n *Nic, id string, i int, forward bool) error {
	offloads := b.in.Hardware.Version > berthv1.OriginalHardware
	switch {
	case n.Tap == "":
		b.part.NoOffloads = offloads
		return b.userNetdev(id, i, forward)
	case offloads:
		return b.tap(n, id, i, 1)
	}
	// Without the header, the device has the features and the state that it has with QEMU's user-mode network.
	b.netdev(props{{"type", "tap"}, {"id", id}, {"ifname", n.Tap}, {"script", "no"}, {"downscript", "no"}, {"vnet_hdr", false}})
	// That network adds a section to a migration and to a snapshot's memory, and QEMU refuses a section without an owner.
	b.netdev(props{{"type", "user"}, {"id", id + ".unused"}, {"restrict", true}})
	return nil
}

// userNetdev emits a user-mode (NAT) netdev.
func (b *builder) userNetdev(id string, i int, forward bool) error {
	p := props{{"type", "user"}, {"id", id}}
	if !forward || len(b.in.Ports) == 0 {
		b.netdev(p)
		return nil
	}
	var rules []props
	for _, port := range b.in.Ports {
		r := port.Range()
		address := cmp.Or(r.Address, port.GetAddress())
		if ip, err := netip.ParseAddr(address); address != "" && (err != nil || !ip.Unmap().Is4()) {
			return invalid(fmt.Sprintf("nic[%d].mode", i), "port %q is bound to %s, but mode \"user\" can forward only IPv4 addresses", port.GetName(), address)
		} else if address != "" {
			address = ip.Unmap().String()
		}
		for offset := range uint32(r.Len()) {
			for _, protocol := range r.Protocols() {
				rules = append(rules, props{{"str", fmt.Sprintf("%s:%s:%d-:%d", protocol, address, port.GetPort()+offset, port.Target()+offset)}})
			}
		}
	}
	b.netdev(p.with("hostfwd", rules))
	return nil
}

// tap emits a netdev for a tap device.
func (b *builder) tap(n *Nic, id string, i, queues int) error {
	p := props{{"type", "tap"}, {"id", id}}
	switch {
	case len(n.TapFDs) > 0 && len(n.TapFDs) != queues:
		return invalid(fmt.Sprintf("nic[%d].queues", i), "interface %q has %d queues, but its tap has %d", n.Config.GetName(), queues, len(n.TapFDs))
	case len(n.TapFDs) > 0:
		p = p.with("fds", joinNumbers(n.TapFDs))
		p = p.withIf(len(n.VhostFDs) > 0, "vhost", true).withIf(len(n.VhostFDs) > 0, "vhostfds", joinNumbers(n.VhostFDs))
	case n.Tap != "":
		p = p.with("ifname", n.Tap).with("script", "no").with("downscript", "no")
		p = p.withIf(queues > 1, "queues", queues).withIf(n.Vhost, "vhost", true)
	default:
		return invalid(fmt.Sprintf("nic[%d].bridge", i), "interface %q has no tap on the host", n.Config.GetName())
	}
	b.netdev(p)
	return nil
}

func joinNumbers(numbers []int) string {
	items := make([]string, len(numbers))
	for i, n := range numbers {
		items[i] = strconv.Itoa(n)
	}
	return strings.Join(items, ":")
}
