package announce

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/coreos/go-iptables/iptables"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/lib/jsonfile"
)

// unsavedLifetime is the lifetime in seconds of an address that the next agent would not know about.
const unsavedLifetime = 30

// record describes the changes to the host for one load balancer.
type record struct {
	Address   netip.Addr `json:"address"`
	Interface string     `json:"interface"`
	// Previous is the node to which packets of unknown connections are forwarded, if any.
	Previous netip.Addr `json:"previous,omitzero"`
}

func (r record) prefix() netip.Prefix { return netip.PrefixFrom(r.Address, r.Address.BitLen()) }

// addr has a full-length prefix and is deprecated, so the kernel does not use it as a source.
func (r record) addr() *netlink.Addr {
	bits := r.Address.BitLen()
	return &netlink.Addr{
		IPNet: &net.IPNet{IP: r.Address.AsSlice(), Mask: net.CIDRMask(bits, bits)},
		Flags: unix.IFA_F_NODAD | unix.IFA_F_NOPREFIXROUTE, ValidLft: math.MaxInt32,
	}
}

// path joins the names with a character that neither contains.
func (a *Announcer) path(key controller.Key) string {
	return filepath.Join(a.cfg.Dir, key.Namespace+"+"+key.Name+".json")
}

func loadRecords(dir string, log *slog.Logger) map[controller.Key]record {
	records := map[controller.Key]record{}
	entries, _ := os.ReadDir(dir) // it is missing on most nodes
	for _, e := range entries {
		base, ok := strings.CutSuffix(e.Name(), ".json")
		if !ok {
			continue
		}
		var r record
		if err := jsonfile.Read(filepath.Join(dir, e.Name()), &r); err != nil || !r.Address.IsValid() {
			log.Warn("ignoring the unreadable record of a load balancer's address", "file", e.Name(), "error", err)
			continue
		}
		namespace, name, _ := strings.Cut(base, "+")
		records[controller.Key{Namespace: namespace, Name: name}] = r
	}
	return records
}

func (a *Announcer) recorded() []controller.Key {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Collect(maps.Keys(a.records))
}

// ensure makes the host match a record, and reports whether it had to add the address.
func (a *Announcer) ensure(key controller.Key, r record) (added bool, err error) {
	a.hostMu.Lock()
	defer a.hostMu.Unlock()
	if a.stopped {
		return false, nil
	}
	link, err := netlink.LinkByName(r.Interface)
	if err != nil {
		return false, fmt.Errorf("interface %s: %w", r.Interface, err)
	}
	wasUnsaved := a.unsaved[key]
	if a.records[key] != r { // only holders of hostMu write records
		if err := a.replace(key, r); err != nil {
			return false, err
		}
	} else if wasUnsaved {
		a.save(key, r)
	}
	a.exempt(key, r.Address)
	addr := r.addr()
	if a.unsaved[key] {
		addr.ValidLft = unsavedLifetime
	}
	// The forwarding rules come first, or the kernel would reset the previous holder's connections.
	if err := netlink.AddrAdd(link, addr); errors.Is(err, unix.EEXIST) {
		if wasUnsaved || a.unsaved[key] {
			return false, netlink.AddrReplace(link, addr)
		}
		return false, nil
	} else if err != nil {
		return false, fmt.Errorf("cannot add the address to %s: %w", r.Interface, err)
	}
	a.cfg.Log.Info("added a load balancer's address", "address", r.Address, "interface", r.Interface)
	return true, nil
}

// replace undoes what differs in the old record, stores the new one and starts its forwarding.
func (a *Announcer) replace(key controller.Key, r record) error {
	if old := a.records[key]; old.Address == r.Address && old.Interface == r.Interface {
		a.stopForwarding(old)
	} else if err := a.undo(key); err != nil {
		return err
	}
	a.save(key, r)
	a.mu.Lock()
	a.records[key] = r
	a.mu.Unlock()
	if err := r.forward(); err != nil {
		a.cfg.Log.Warn("cannot forward connections to the previous holder of a load balancer's address; they are reset", "address", r.Address, "error", err)
	}
	return nil
}

// save writes a record to disk. A failure, such as a full disk, must not prevent a failover.
func (a *Announcer) save(key controller.Key, r record) {
	// A reboot removes the address, so the record only has to survive a crash of the agent.
	err := errors.Join(os.MkdirAll(a.cfg.Dir, 0o700), jsonfile.Write(a.path(key), r, 0o600, atomicfile.NoSync))
	if err == nil {
		delete(a.unsaved, key)
	} else if !a.unsaved[key] {
		a.unsaved[key] = true
		a.cfg.Log.Warn("cannot record a load balancer's address; it expires if the agent stops", "address", r.Address, "error", err)
	}
}

func (a *Announcer) release(key controller.Key) error {
	a.hostMu.Lock()
	defer a.hostMu.Unlock()
	return a.undo(key)
}

// undo reverts and deletes a record, if there is one. The caller holds hostMu.
func (a *Announcer) undo(key controller.Key) error {
	r, ok := a.records[key]
	if !ok {
		return nil
	}
	reassigned := false
	for other, o := range a.records {
		reassigned = reassigned || other != key && o.Address == r.Address && o.Interface == r.Interface
	}
	link, err := netlink.LinkByName(r.Interface)
	if err == nil && !reassigned {
		err = netlink.AddrDel(link, &netlink.Addr{IPNet: r.addr().IPNet})
	}
	if err != nil && !errors.Is(err, unix.EADDRNOTAVAIL) && !errors.As(err, new(netlink.LinkNotFoundError)) {
		return fmt.Errorf("cannot remove %s from %s: %w", r.Address, r.Interface, err)
	}
	a.stopForwarding(r)
	if delete(a.exempted, key); !reassigned {
		deleteExemption(r.Address)
	}
	if err := os.Remove(a.path(key)); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	delete(a.unsaved, key)
	a.mu.Lock()
	delete(a.records, key)
	a.mu.Unlock()
	a.cfg.Log.Info("removed a load balancer's address", "address", r.Address, "interface", r.Interface)
	return nil
}

// forward makes the kernel pass packets of connections that this node has not accepted to the
// previous holder, which answers the clients directly.
func (r record) forward() error {
	return r.eachRule(func(t *iptables.IPTables, position int, rule []string) error {
		return t.InsertUnique("mangle", "PREROUTING", position, rule...)
	})
}

func (a *Announcer) stopForwarding(r record) {
	if err := r.eachRule(func(t *iptables.IPTables, _ int, rule []string) error {
		return t.DeleteIfExists("mangle", "PREROUTING", rule...)
	}); err != nil { // as on a host without iptables, where forward has failed too
		a.cfg.Log.Warn("cannot remove the forwarding rules of a load balancer's address", "address", r.Address, "error", err)
	}
}

func (r record) eachRule(do func(t *iptables.IPTables, position int, rule []string) error) error {
	if !r.Previous.IsValid() {
		return nil
	}
	t, err := firewallOf(r.Address)
	if err != nil {
		return err
	}
	match := []string{"-d", r.Address.String(), "-i", r.Interface, "-p", "tcp", "!", "--syn", "-m", "conntrack", "--ctstate", "NEW,INVALID", "-m", "comment", "--comment", "berth-handover", "-j"}
	for i, target := range [][]string{{"TEE", "--gateway", r.Previous.String()}, {"DROP"}} {
		if err := do(t, i+1, slices.Concat(match, target)); err != nil {
			return err
		}
	}
	return nil
}

// findLink returns the named interface, or the one with a subnet that contains the address.
func findLink(address netip.Addr, name string) (link *net.Interface, err error) {
	if name != "" {
		if link, err = net.InterfaceByName(name); err != nil {
			return nil, fmt.Errorf("interface %s does not exist", name)
		}
	} else if link, err = net.InterfaceByIndex(linkOf(address)); err != nil {
		return nil, errors.New("no interface is on its subnet; set interface in the address pool")
	}
	if link.Flags&net.FlagRunning == 0 {
		return nil, fmt.Errorf("interface %s is down", link.Name)
	}
	return link, nil
}

// linkOf returns the index of the interface with the smallest subnet that contains an address, or 0.
func linkOf(address netip.Addr) (index int) {
	const attempts = 3
	all, err := netlink.AddrList(nil, netlink.FAMILY_ALL)
	for try := 1; errors.Is(err, netlink.ErrDumpInterrupted) && try < attempts; try++ {
		all, err = netlink.AddrList(nil, netlink.FAMILY_ALL)
	}
	longest := -1
	for _, a := range all {
		if p, err := netip.ParsePrefix(a.IPNet.String()); err == nil && !p.IsSingleIP() && p.Contains(address) && p.Bits() > longest {
			index, longest = a.LinkIndex, p.Bits()
		}
	}
	return index
}

// neighbour returns the first of a node's addresses that is on a link and in the family of like.
func neighbour(link *net.Interface, like netip.Addr, addresses []string) netip.Addr {
	for _, text := range addresses {
		if a, err := netip.ParseAddr(text); err == nil && a.Is4() == like.Is4() && a != like && linkOf(a) == link.Index {
			return a
		}
	}
	return netip.Addr{}
}
