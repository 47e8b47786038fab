package network

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"reflect"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/lib/jsonfile"
	"github.com/berthd/berth/internal/network/nodenet"
)

// maxGuestMACs bounds the addresses that one guest can reserve.
const maxGuestMACs = 16

// guestMACs has the MAC addresses that VMs on the bridge have reserved, by nodenet.TapPrefix. A guest chooses its
// addresses, so each belongs to the first guest that is seen using it, until that guest's taps are gone.
type guestMACs map[string][]net.HardwareAddr

func (b *bridge) guestMACsFile() string { return b.dir() + "/guest-macs.json" }

// guestMACs returns the stored reservations, and deletes them once the bridge has no VM.
func (b *bridge) guestMACs(users []bridgeUser) (guestMACs, error) {
	reserved := guestMACs{}
	if !slices.ContainsFunc(users, isVM) {
		return reserved, os.RemoveAll(b.guestMACsFile())
	}
	data, err := os.ReadFile(b.guestMACsFile())
	if errors.Is(err, fs.ErrNotExist) {
		return reserved, nil
	}
	_ = json.Unmarshal(data, &reserved) // the addresses of a damaged file are learned again
	return reserved, err
}

func isVM(u bridgeUser) bool { return u.VM }

// reserveGuestMACs reserves the addresses that the bridge has learned on the guests' taps, so that a confined user
// cannot move their forwarding entries to its own port. The caller holds the bridge's lock.
func (b *bridge) reserveGuestMACs(users []bridgeUser) error {
	if !slices.ContainsFunc(users, isVM) {
		return nil
	}
	before, readErr := b.guestMACs(users)
	learned, err := b.learnedMACs()
	if err = errors.Join(readErr, err); err != nil {
		return fmt.Errorf("reserving the MAC addresses of the VMs on bridge %s: %w", b.Name, err)
	}
	after := before.update(users, learned)
	if reflect.DeepEqual(before, after) {
		return nil
	}
	err = jsonfile.Write(b.guestMACsFile(), after, 0o600, atomicfile.NoSync)
	if err == nil {
		_, err = b.isolate(users)
	}
	return err
}

// update returns the reservations of the guests that have taps, with the learned addresses that have no owner yet.
func (reserved guestMACs) update(users []bridgeUser, learned guestMACs) guestMACs {
	next, taken := guestMACs{}, map[string]bool{}
	for _, u := range users {
		taken[u.MAC.String()] = true
		if _, running := learned[u.Port]; running && u.VM {
			next[u.Port] = reserved[u.Port]
			for _, mac := range reserved[u.Port] {
				taken[mac.String()] = true
			}
		}
	}
	for port := range next {
		for _, mac := range learned[port] {
			if !taken[mac.String()] && len(next[port]) < maxGuestMACs {
				next[port], taken[mac.String()] = append(next[port], mac), true
			}
		}
	}
	return next
}

// learnedMACs returns the bridge's learned addresses. It has an entry for the name prefix of every port.
func (b *bridge) learnedMACs() (guestMACs, error) {
	link, err := netlink.LinkByName(b.Name)
	if err != nil {
		return nil, err
	}
	links, linksErr := netlink.LinkList()
	entries, err := netlink.NeighList(0, unix.AF_BRIDGE)
	if err = errors.Join(linksErr, err); err != nil {
		return nil, err
	}
	learned, prefixes := guestMACs{}, map[int]string{}
	for _, l := range links {
		if port := l.Attrs(); port.MasterIndex == link.Attrs().Index && len(port.Name) >= nodenet.TapPrefixLen {
			prefixes[port.Index] = port.Name[:nodenet.TapPrefixLen]
			learned[prefixes[port.Index]] = nil
		}
	}
	for _, e := range entries {
		if prefix, ok := prefixes[e.LinkIndex]; ok && e.State&netlink.NUD_PERMANENT == 0 { // a port's own address is permanent
			learned[prefix] = append(learned[prefix], e.HardwareAddr)
		}
	}
	return learned, nil
}
