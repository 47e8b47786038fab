package network

import (
	"errors"
	"fmt"
	"math"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// limitRate limits each direction with a token bucket. Traffic to the guest is shaped on the tap.
// Traffic from the guest is redirected to an IFB device and shaped there.
func (t *Tap) limitRate(link netlink.Link) error {
	if t.rateMbit == 0 {
		return nil
	}
	ifb := &netlink.Ifb{LinkAttrs: netlink.LinkAttrs{Name: t.ifbName(), MTU: link.Attrs().MTU}}
	if err := netlink.LinkAdd(ifb); err != nil {
		return fmt.Errorf("creating interface %s: %w", ifb.Name, err)
	}
	if err := netlink.LinkSetUp(ifb); err != nil {
		return err
	}
	for _, l := range []netlink.Link{link, ifb} {
		if err := t.addTokenBucket(l.Attrs().Index); err != nil {
			return err
		}
	}
	return redirect(link, ifb)
}

// redirect sends every frame that one interface receives out of another.
func redirect(from, to netlink.Link) error {
	index := from.Attrs().Index
	if err := netlink.QdiscAdd(&netlink.Ingress{
		QdiscAttrs: netlink.QdiscAttrs{LinkIndex: index, Handle: netlink.MakeHandle(0xffff, 0), Parent: netlink.HANDLE_INGRESS},
	}); err != nil {
		return err
	}
	return netlink.FilterAdd(&netlink.U32{
		FilterAttrs: netlink.FilterAttrs{LinkIndex: index, Parent: netlink.MakeHandle(0xffff, 0), Priority: 1, Protocol: unix.ETH_P_ALL},
		Sel:         &netlink.TcU32Sel{Flags: netlink.TC_U32_TERMINAL, Nkeys: 1, Keys: []netlink.TcU32Key{{}}},
		Actions:     []netlink.Action{netlink.NewMirredAction(to.Attrs().Index)},
	})
}

// ifbName returns the name of the IFB device that shapes traffic from the guest.
func (t *Tap) ifbName() string { return t.name + "i" }

// addTokenBucket limits an interface's egress rate, with a burst of 10 ms.
func (t *Tap) addTokenBucket(index int) error {
	rate := uint64(t.rateMbit) * 1e6 / 8 // bytes per second
	burst := uint32(min(max(rate/100, 16<<10), math.MaxUint32/8))
	return netlink.QdiscAdd(&netlink.Tbf{
		QdiscAttrs: netlink.QdiscAttrs{LinkIndex: index, Handle: netlink.MakeHandle(1, 0), Parent: netlink.HANDLE_ROOT},
		Rate:       rate, Buffer: burst, Limit: burst * 4,
	})
}

// removeRateLimit removes any rate limit in both directions.
func (t *Tap) removeRateLimit(link netlink.Link) error {
	all, err := netlink.QdiscList(link)
	if err != nil {
		return err
	}
	var errs []error
	for _, q := range all {
		if q.Type() == "tbf" || q.Type() == "ingress" {
			errs = append(errs, netlink.QdiscDel(q))
		}
	}
	return errors.Join(append(errs, RemoveLinks([]string{t.ifbName()}))...)
}
