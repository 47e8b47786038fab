package ceph

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/storage/storagekind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// initialGroups is the pool's first number of placement groups. Ceph's autoscaler raises it.
const initialGroups = 32

// administer takes the next steps of an order, and reports the cluster's state.
func (c client) administer(ctx context.Context, order *berthv1.CephAdminOrder) (*berthv1.CephReport, error) {
	var osds osdMap
	if err := c.query(ctx, &osds, "osd", "dump"); err != nil {
		return nil, err
	}
	if mib := order.GetOsdMemoryMib(); mib > 0 {
		if err := c.do(ctx, fmt.Sprint("config set osd osd_memory_target ", mib<<20)); err != nil {
			return nil, err
		}
	}
	report := &berthv1.CephReport{Osds: map[string]string{}, Waiting: map[string]string{}, RequiredRelease: osds.Release}
	for _, o := range osds.OSDs {
		report.Osds[o.UUID] = o.state()
		switch {
		case slices.Contains(order.GetRestoreOsds(), o.UUID):
			if err := c.do(ctx, fmt.Sprint("osd rm-noup ", o.ID), fmt.Sprint("osd in ", o.ID)); err != nil {
				return nil, err
			}
		case slices.Contains(order.GetRemoveOsds(), o.UUID):
			if err := c.removeOSD(ctx, o, osds.copies(), order.GetRemainingHosts()); err != nil {
				report.Waiting[o.UUID] = err.Error()
			} else {
				delete(report.Osds, o.UUID)
			}
		}
	}
	for _, host := range order.GetRemoveHosts() {
		if err := c.do(ctx, "mon ok-to-rm "+host, "mon rm "+host, "auth rm mgr."+host, "auth rm mds."+host, "auth rm "+gatewayUser(host), "osd crush rm "+host); err != nil {
			report.Waiting[host] = err.Error()
		}
	}
	c.configureCluster(ctx, &osds, order, report)
	if err := c.ensureFilesystem(ctx, &osds, order.GetFilesystem(), report); err != nil {
		return nil, err
	}
	if err := c.readState(ctx, report); err != nil {
		return nil, err
	}
	if report.GetBucketPools() && report.GetServing() {
		buckets, err := c.buckets(ctx)
		report.Buckets, report.BucketsKnown = buckets, err == nil
	}
	report.HoldsData = !order.GetCheckData() || report.GetCopies() > 0 && !report.GetServing() || c.checkEmpty(ctx) != nil
	return report, nil
}

// configureCluster sets the pools and flags. A step that fails becomes a problem in the report.
func (c client) configureCluster(ctx context.Context, osds *osdMap, order *berthv1.CephAdminOrder, report *berthv1.CephReport) {
	var err error
	check := func(step string) {
		if err != nil {
			report.Problems = append(report.Problems, fmt.Sprintf("cannot %s: %v", step, err))
		}
	}
	report.Copies, err = c.ensurePool(ctx, osds, order.GetCopies())
	check("set up the pool")
	if order.GetCopies() == 0 { // there are no disks yet, or an adoption only reads
		return
	}
	report.NooutHosts, err = c.setNoout(ctx, osds, order.GetNooutHosts())
	check("change the flag noout")
	report.AcrossRacks, err = c.spread(ctx, osds, order.GetRacks())
	check("change the failure domain")
	report.BucketPools, err = c.ensureBucketPools(ctx, osds, order.GetBucketPools(), report.GetCopies())
	check("create the pools for buckets")
	if release := order.GetRequireRelease(); release != "" {
		_, err = c.ceph(ctx, "osd", "require-osd-release", release)
		check("complete the upgrade")
	}
}

func (o osdEntry) state() string {
	switch {
	case o.Up == 1:
		return storagekind.DiskUp
	case o.UpFrom == 0:
		return storagekind.DiskPending
	}
	return storagekind.DiskDown
}

func resize(pool string, copies uint32) string {
	return fmt.Sprintf("osd pool set %s size %d --yes-i-really-mean-it", pool, copies) // the flag allows one copy
}

// ensurePool creates the pool or adds a copy, and returns the number of copies.
func (c client) ensurePool(ctx context.Context, osds *osdMap, want uint32) (uint32, error) {
	copies := osds.copies()
	switch {
	case copies == 0 && want > 0:
		err := c.do(ctx, "osd set-require-min-compat-client mimic", // for clones
			fmt.Sprint("osd pool create ", storagekind.CephPool, " ", initialGroups), resize(storagekind.CephPool, want), "osd pool application enable "+storagekind.CephPool+" rbd")
		if err != nil {
			return 0, err
		}
		copies = want
	case copies < want:
		groups, err := c.placementGroups(ctx)
		if err != nil {
			return copies, err
		}
		if mayGrow(groups, copies) {
			if err := c.do(ctx, resize(storagekind.CephPool, copies+1)); err != nil {
				return copies, err
			}
			copies++
		}
	}
	for _, p := range osds.Pools {
		if p.isOwn() && p.Name != storagekind.CephPool && copies > 0 && p.Size != copies {
			if err := c.do(ctx, resize(p.Name, copies)); err != nil {
				return copies, err
			}
		}
	}
	return copies, nil
}

// mayGrow reports whether all data has its copies. Growing by two at once would block I/O, because
// a pool with three copies needs two of them.
func mayGrow(groups []placementGroup, copies uint32) bool {
	return len(groups) > 0 && !slices.ContainsFunc(groups, func(g placementGroup) bool {
		return len(g.Acting) < int(copies) || !hasState(g.State, "clean") || hasState(g.State, "stale")
	})
}

func hasState(states, state string) bool { return slices.Contains(strings.Split(states, "+"), state) }

// readState adds the monitors, the health and the capacity to a report.
func (c client) readState(ctx context.Context, report *berthv1.CephReport) error {
	var monitors struct {
		Mons []struct {
			Name    string
			Address string `json:"public_addr"`
		}
	}
	var state clusterState
	if err := c.query(ctx, &monitors, "mon", "dump"); err != nil {
		return err
	}
	if err := c.query(ctx, &state, "status"); err != nil {
		return err
	}
	report.Monitors = map[string]string{}
	for _, m := range monitors.Mons {
		address, _, _ := strings.Cut(m.Address, "/")
		at, err := netip.ParseAddrPort(address)
		if err != nil {
			return fmt.Errorf("reading the address of monitor %s: %w", m.Name, err)
		}
		report.Monitors[m.Name] = at.Addr().String()
	}
	problems := state.problems(c.monitorProblems(ctx, &state, slices.Sorted(maps.Keys(report.GetMonitors()))))
	report.Problems, report.Serving, report.Quorum = append(problems, report.GetProblems()...), state.serving(), uint32(len(state.Quorum))
	report.Warnings = state.warnings()
	report.RawCapacityMib, report.RawUsedMib, report.StoredMib = state.PGMap.Total>>20, state.PGMap.Used>>20, state.PGMap.Stored>>20
	pools, err := c.usage(ctx)
	if p, found := pools[storagekind.CephPool]; found && state.PGMap.Total > 0 { // without a manager, all figures are 0
		// While copies are missing, Ceph assumes that new data will lack them too.
		free := (state.PGMap.Total - min(state.PGMap.Used, state.PGMap.Total)) / uint64(max(report.GetCopies(), 1))
		report.Figures = &berthv1.CephFigures{AvailableMib: min(p.Available, free) >> 20, Recovery: state.recovery()}
	}
	return err
}
