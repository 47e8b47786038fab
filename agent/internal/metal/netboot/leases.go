package netboot

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/lib/jsonfile"
	"github.com/berthd/berth/problem"
)

const leaseTime = 24 * time.Hour

// lease is an assigned address. A machine keeps it for as long as the machine is known.
type lease struct {
	MAC     string     `json:"mac"`
	Address netip.Addr `json:"address"`
	// Renewed is stored with a precision of an hour.
	Renewed time.Time `json:"renewed"`
}

type leases struct {
	path string
	mu   sync.Mutex
	all  []lease
}

func loadLeases(path string) (*leases, error) {
	l := &leases{path: path}
	err := jsonfile.Read(path, &l.all)
	if errors.Is(err, fs.ErrNotExist) {
		return l, nil
	}
	if err != nil {
		return nil, problem.New(problem.Internal, path, "cannot read the DHCP leases: %w", err).
			WithRemedy("restore the file, or delete it to assign all addresses again")
	}
	return l, nil
}

// assign returns the address of mac on n, after storing the lease. A new machine gets the address
// that it requests if that is free, otherwise the first free address, or else the expired address
// of an unknown machine.
func (l *leases) assign(n *Network, mac string, wanted netip.Addr, isKnown func(mac string) bool) (netip.Addr, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	used, expired := map[netip.Addr]bool{}, -1
	for i, held := range l.all {
		if !n.inRange(held.Address) || !n.assignable(held.Address) {
			continue
		}
		if held.MAC == mac {
			if time.Since(held.Renewed) < time.Hour {
				return held.Address, nil
			}
			return held.Address, l.store(mac, held.Address)
		}
		used[held.Address] = true
		if time.Since(held.Renewed) > leaseTime+time.Hour && !isKnown(held.MAC) {
			expired = i
		}
	}
	if n.inRange(wanted) && n.assignable(wanted) && !used[wanted] {
		return wanted, l.store(mac, wanted)
	}
	for a := n.First; n.inRange(a); a = a.Next() {
		if n.assignable(a) && !used[a] {
			return a, l.store(mac, a)
		}
	}
	if expired < 0 {
		return netip.Addr{}, problem.New(problem.Exhausted, "", "the DHCP range %s-%s on %s has no free address", n.First, n.Last, n.Interface).
			WithRemedy("enlarge the range in the conductor's configuration")
	}
	address := l.all[expired].Address
	return address, l.store(mac, address)
}

func (l *leases) store(mac string, address netip.Addr) error {
	all := slices.DeleteFunc(slices.Clone(l.all), func(held lease) bool { return held.Address == address })
	all = append(all, lease{mac, address, time.Now()})
	if l.path != "" {
		if err := jsonfile.Write(l.path, all, 0o600, atomicfile.SyncFile); err != nil {
			return fmt.Errorf("storing the DHCP leases: %w", err)
		}
	}
	l.all = all
	return nil
}
