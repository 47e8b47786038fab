package qemu

import (
	"cmp"
	"crypto/sha256"
	"encoding/base32"
	"errors"
	"fmt"
	"math"
	"net"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/qemu/machine"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Tap is the host side of a VM's interface on a bridge.
type tap struct {
	nic          string // the interface's name in the config
	name, bridge string
	taskID       string // the tap's alias, by which the agent's DHCP server identifies the VM
	field        string // the config field that errors refer to
	queues       bool
	rateMbit     uint32
}

// TapName returns a stable name for a task's interface. With the suffix of ifbName it has the 15
// characters that the kernel allows.
func tapName(taskID, nic string) string { return TapPrefix(taskID) + shortSum(nic, 4) }

// TapPrefix returns the common name prefix of a task's taps.
func TapPrefix(taskID string) string { return "bt" + shortSum(taskID, 8) }

// shortSum returns a hash of n characters, 5 bits each.
func shortSum(text string, n int) string {
	sum := sha256.Sum256([]byte(text))
	return base32.HexEncoding.EncodeToString(sum[:])[:n]
}

func tapsOf(t *drivers.Task, c *berthv1.QemuConfig, m *machine.Machine) []tap {
	var taps []tap
	for i, n := range c.GetNics() {
		if n.GetMode() == "bridge" {
			taps = append(taps, tap{
				nic: n.GetName(), name: tapName(t.ID, n.GetName()), bridge: cmp.Or(n.GetBridge(), t.Network.Bridge), field: fmt.Sprintf("config.nic[%d].bridge", i),
				queues: m.Queues(n.GetName()) > 1, rateMbit: n.GetRateMbit(), taskID: t.ID,
			})
		}
	}
	return taps
}

// Create creates the tap and attaches it to its bridge. QEMU opens it by name.
func (t *tap) make() error {
	bridge, err := t.onBridge()
	if err != nil {
		return err
	}
	link := &netlink.Tuntap{
		LinkAttrs: netlink.LinkAttrs{Name: t.name}, Mode: netlink.TUNTAP_MODE_TAP,
		Flags: netlink.TUNTAP_NO_PI | netlink.TUNTAP_VNET_HDR,
	}
	if t.queues {
		link.Flags |= netlink.TUNTAP_MULTI_QUEUE
	} else {
		link.Flags |= netlink.TUNTAP_ONE_QUEUE
	}
	if err := netlink.LinkAdd(link); err != nil {
		return problem.New(problem.Unavailable, t.field, "creating interface %s: %w", t.name, err)
	}
	for _, f := range link.Fds {
		_ = f.Close() // the tap is persistent, and QEMU reopens it
	}
	if err := errors.Join(netlink.LinkSetAlias(link, t.taskID), attachTap(link, bridge), netlink.LinkSetUp(link)); err != nil {
		return problem.New(problem.Unavailable, t.field, "attaching interface %s to bridge %s: %w", t.name, t.bridge, err)
	}
	if err := t.bound(link); err != nil {
		return problem.New(problem.Unavailable, t.field, "limiting the rate of interface %s: %w", t.name, err)
	}
	return nil
}

// tapMAC is the address of the host side of every tap. A bridge without a fixed address takes
// the lowest one among its ports, so taps use the highest unicast address.
var tapMAC = net.HardwareAddr{0xfe, 0xff, 0xff, 0xff, 0xff, 0xff}

// attachTap adds a tap to a bridge without changing the bridge's MTU or MAC address.
// netlink.LinkAdd ignores both attributes for taps.
func attachTap(link, bridge netlink.Link) error {
	mtu := bridge.Attrs().MTU
	// Detach first, so that the previous bridge does not adopt the new MTU.
	if err := netlink.LinkSetNoMaster(link); err != nil {
		return err
	}
	if err := errors.Join(netlink.LinkSetMTU(link, mtu), netlink.LinkSetHardwareAddr(link, tapMAC)); err != nil {
		return err
	}
	link.Attrs().MTU = mtu
	return netlink.LinkSetMaster(link, bridge)
}

// findBridge looks up the tap's bridge.
func (t *tap) onBridge() (netlink.Link, error) {
	bridge, err := netlink.LinkByName(t.bridge)
	if err != nil || bridge.Type() != "bridge" {
		return nil, problem.New(problem.Unavailable, t.field, "the node has no bridge %q", t.bridge).
			WithRemedy("create it on the node, or constrain the job to nodes that have it")
	}
	return bridge, nil
}

// Links returns the names of the host interfaces that Create creates.
func (t *tap) names() []string {
	if t.rateMbit > 0 {
		return []string{t.name, t.beside()}
	}
	return []string{t.name}
}

// limitRate limits each direction with a token bucket. Traffic to the guest is shaped on the tap.
// Traffic from the guest is redirected to an IFB device and shaped there.
func (t *tap) bound(link netlink.Link) error {
	if t.rateMbit == 0 {
		return nil
	}
	beside := &netlink.Ifb{LinkAttrs: netlink.LinkAttrs{Name: t.beside(), MTU: link.Attrs().MTU}}
	if err := netlink.LinkAdd(beside); err != nil {
		return fmt.Errorf("creating interface %s: %w", beside.Name, err)
	}
	if err := netlink.LinkSetUp(beside); err != nil {
		return err
	}
	for _, l := range []netlink.Link{link, beside} {
		if err := t.bucket(l.Attrs().Index); err != nil {
			return err
		}
	}
	index := link.Attrs().Index
	if err := netlink.QdiscAdd(&netlink.Ingress{
		QdiscAttrs: netlink.QdiscAttrs{LinkIndex: index, Handle: netlink.MakeHandle(0xffff, 0), Parent: netlink.HANDLE_INGRESS},
	}); err != nil {
		return err
	}
	return netlink.FilterAdd(&netlink.U32{
		FilterAttrs: netlink.FilterAttrs{LinkIndex: index, Parent: netlink.MakeHandle(0xffff, 0), Priority: 1, Protocol: unix.ETH_P_ALL},
		Sel:         &netlink.TcU32Sel{Flags: netlink.TC_U32_TERMINAL, Nkeys: 1, Keys: []netlink.TcU32Key{{}}},
		Actions:     []netlink.Action{netlink.NewMirredAction(beside.Attrs().Index)},
	})
}

// ifbName returns the name of the IFB device that shapes traffic from the guest.
func (t *tap) beside() string { return t.name + "i" }

// addTokenBucket limits an interface's egress rate, with a burst of 10 ms.
func (t *tap) bucket(index int) error {
	rate := uint64(t.rateMbit) * 1e6 / 8 // bytes per second
	burst := uint32(min(max(rate/100, 16<<10), math.MaxUint32/8))
	return netlink.QdiscAdd(&netlink.Tbf{
		QdiscAttrs: netlink.QdiscAttrs{LinkIndex: index, Handle: netlink.MakeHandle(1, 0), Parent: netlink.HANDLE_ROOT},
		Rate:       rate, Buffer: burst, Limit: burst * 4,
	})
}

// RemoveLinks removes the named interfaces and ignores those that do not exist.
func removeTaps(names []string) error {
	var errs []error
	for _, name := range names {
		link, err := netlink.LinkByName(name)
		var missing netlink.LinkNotFoundError
		if errors.As(err, &missing) {
			continue
		}
		if err == nil {
			err = netlink.LinkDel(link)
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}
