package sites

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/network/networkkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// maxPasswordLength is the kernel's limit.
	maxPasswordLength = 80
	// maxIgnoredListed is the number of ignored routes that a session's status names.
	maxIgnoredListed = 5
	// announceTime is how long one check may add routes, so that a new speaker's withdrawals are not delayed.
	announceTime = 5 * time.Second
	// rereadInterval is how often the daemon's table is compared although nothing is known to have changed.
	rereadInterval = time.Minute
)

// speaker runs gobgpd, and forwards between the neighbors and the external network.
type speaker struct {
	sessions map[netip.Addr]*session
	// table is the daemon's, as of tableRead and the changes since. Its values are next hops.
	table     map[netip.Prefix]netip.Addr
	tableRead time.Time
	// reloaded is when the daemon was last asked to read its configuration.
	reloaded time.Time
	// badSignatures is the last count of segments that the kernel dropped because of TCP MD5.
	badSignatures uint64
}

func (sp *speaker) check(ctx context.Context, a *appliance, r *berthv1.Resource, s *state) error {
	spec := networkkind.BGP.Spec(r)
	neighbors := neighborsOf(spec, a.layout)
	if err := sp.configure(ctx, a, spec, neighbors); err != nil {
		return err
	}
	var peers []peer
	if err := a.query(ctx, "gobgpd", func() error { return a.gobgp(ctx, &peers, "neighbor") }); err != nil {
		return err
	}
	wanted := map[netip.Prefix]netip.Addr{}
	for _, route := range resource.Details(r, &berthv1.BGPStatus{}).GetAnnounced() {
		if to, err := netip.ParsePrefix(route.GetTo()); err == nil && !a.layout.GetWithdrawn() {
			wanted[to], _ = netip.ParseAddr(route.GetVia())
		}
	}
	err := errors.Join(sp.observe(ctx, a, neighbors, peers), sp.learn(a, newFilter(spec, a.layout), neighbors, s.report), sp.announce(ctx, a, wanted))
	s.announced = len(sp.table)
	return err
}

// configure starts the daemon or reloads its configuration. A reload affects only the changed neighbors.
func (sp *speaker) configure(ctx context.Context, a *appliance, spec *berthv1.BGP, neighbors []*neighbor) error {
	path := a.file("gobgpd.json")
	old, _ := os.ReadFile(path)
	unknown := false
	for _, n := range neighbors {
		if namespace, variable, ok := strings.Cut(n.GetPassword(), "/"); ok {
			if n.password, n.unusable = a.secret(ctx, namespace, variable, "password"); len(n.password) > maxPasswordLength {
				n.unusable = fmt.Errorf("it is longer than %d bytes", maxPasswordLength)
			}
			unknown = unknown || errors.Is(n.unusable, errNoServer)
		}
	}
	id := routerID(a.layout)
	updates := 1
	if time.Since(sp.reloaded) < checkInterval { // the daemon could merge two reloads
		updates = 0
	}
	config := limitUpdates(old, gobgpConfig(spec, id, neighbors), updates)
	if unknown && len(old) > 0 {
		config = old
	}
	changed := !slices.Equal(config, old)
	if changed {
		sp.reloaded = time.Now()
		if err := atomicfile.Write(path, config, 0o600, atomicfile.NoSync); err != nil {
			return err
		}
	}
	started, err := a.ensure(ctx, command{
		program: "gobgpd", revision: fmt.Sprint(spec.GetAsn(), id),
		args: []string{"--config-type=json", "--config-file=" + path, "--api-hosts=" + gobgpAddress, "--pprof-disable", "--cpus=1"},
	})
	if changed && !started {
		a.signal(unix.SIGHUP)
	}
	if started {
		sp.table = nil
	}
	if started || changed || sp.sessions == nil {
		sp.sessions, sp.badSignatures = map[netip.Addr]*session{}, a.countBadSignatures()
	}
	return err
}

// learn installs the accepted routes, and reports them and the sessions. The shortest AS path wins, and
// then the first neighbor.
func (sp *speaker) learn(a *appliance, f filter, neighbors []*neighbor, report *berthv1.SiteReport) error {
	routes, lengths := map[netip.Prefix]nextHop{}, map[netip.Prefix]int{}
	for _, n := range neighbors {
		s := sp.sessions[n.address]
		status := &berthv1.BGPSession{Neighbor: n.GetName(), Up: s.up, Problem: s.problem(n)}
		for _, r := range s.routes {
			if reason := f.refusal(n.BGPNeighbor, r); reason != "" {
				if status.Ignored++; len(status.IgnoredRoutes) < maxIgnoredListed {
					status.IgnoredRoutes = append(status.IgnoredRoutes, r.to.String()+": "+reason)
				}
				continue
			}
			status.Accepted++
			if length, ok := lengths[r.to]; !ok || len(r.path) < length {
				routes[r.to], lengths[r.to] = nextHop{via: n.address}, len(r.path)
			}
		}
		report.Sessions = append(report.Sessions, status)
	}
	for _, to := range slices.SortedFunc(maps.Keys(routes), netip.Prefix.Compare) {
		report.Learned = append(report.Learned, &berthv1.SiteRoute{To: to.String(), Via: routes[to].via.String()})
	}
	return a.setRoutes(engineRoutes, routes)
}

// announce makes the daemon's table match wanted. The zero next hop is the speaker itself.
func (sp *speaker) announce(ctx context.Context, a *appliance, wanted map[netip.Prefix]netip.Addr) error {
	if sp.table == nil || time.Since(sp.tableRead) > rereadInterval {
		table, err := a.readTable(ctx)
		if err != nil {
			return err
		}
		sp.table, sp.tableRead = table, time.Now()
	}
	for to := range sp.table {
		if _, ok := wanted[to]; !ok {
			if err := a.gobgp(ctx, nil, "global", "rib", "-a", familyName(to.Addr()), "del", to.String()); err != nil {
				return err
			}
			delete(sp.table, to)
		}
	}
	start := time.Now()
	for to, via := range wanted {
		if current, ok := sp.table[to]; ok && current == via || time.Since(start) > announceTime {
			continue
		}
		self := netip.IPv6Unspecified()
		if to.Addr().Is4() {
			self = netip.IPv4Unspecified()
		}
		if err := a.gobgp(ctx, nil, "global", "rib", "-a", familyName(to.Addr()), "add", to.String(), "origin", "igp", "nexthop", cmp.Or(via, self).String()); err != nil {
			return err
		}
		sp.table[to] = via
	}
	return nil
}
