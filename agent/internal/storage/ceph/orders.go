package ceph

import (
	"cmp"
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/storage/persist"
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Serve performs a server's order.
func (h *Host) Serve(ctx context.Context, order *berthv1.CephOrder) (*berthv1.CephResult, error) {
	result := &berthv1.CephResult{}
	m, err := h.member()
	ours := m != nil && m.GetFsid() == order.GetFsid()
	_, setsGateway := order.GetAction().(*berthv1.CephOrder_Gateway)
	switch {
	case err != nil:
	case order.GetListDisks():
		result.Disks, err = h.listDisks(ctx, m)
	case order.GetWipe() != nil:
		err = holding(ctx, h.building, func() error { return h.wipe(ctx, order.GetWipe()) })
	case order.GetConfigure() != nil:
		if err = holding(ctx, h.storing, func() error { return h.configure(ctx, order.GetConfigure()) }); err == nil {
			result.Host, err = h.report(ctx, order.GetConfigure())
		}
	case order.GetLeave() || order.GetDestroy():
		if ours {
			err = h.leave(ctx, order.GetDestroy())
		}
	case !ours:
		err = problem.New(problem.NotFound, "", "the host does not belong to Ceph cluster %s", order.GetFsid())
	case order.GetReadMember():
		result.Member = m
	case order.GetAdminister() != nil:
		result.Report, err = h.client().administer(ctx, order.GetAdminister())
	case order.GetCheckEmpty():
		err = h.client().checkEmpty(ctx)
	case order.GetCheckStopOf() != nil:
		result.Stop, err = h.client().checkStop(ctx, order.GetCheckStopOf(), "osd", "mon", "mds")
	case slices.Contains(storagekind.CephDaemons, order.GetRestart()):
		err = h.restart(ctx, m, order.GetRestart())
	case order.GetRotateKey() != "":
		result.Key, err = h.rotateShared(ctx, m, order.GetRotateKey())
	case setsGateway:
		err = holding(ctx, h.building, func() error { return h.setGateway(ctx, m, order.GetGateway()) })
	case order.GetBucket() != nil:
		result.Bucket, err = h.serveBucket(ctx, order.GetBucket())
	default:
		err = problem.New(problem.Unsupported, "", "this agent does not know the order").WithRemedy("upgrade it")
	}
	return result, err
}

func (h *Host) listDisks(ctx context.Context, m *berthv1.CephMember) (*berthv1.HostDisks, error) {
	out := &berthv1.HostDisks{Fsid: m.GetFsid(), CephHost: m.GetHost()}
	if err := h.checkHost(); err != nil {
		out.Problem = err.Error()
	}
	disks, err := h.disks.List()
	osds, readErr := h.osds()
	if err = cmp.Or(err, readErr); err != nil {
		return nil, err
	}
	for _, d := range disks {
		label, size, _ := d.Label(ctx) // Inspect reports the error
		if i := slices.IndexFunc(osds, func(o *osd) bool { return o.UUID == label }); i >= 0 {
			own := d.Describe(size)
			own.Content, own.Unusable, own.DeclaredAs = cmp.Or(osds[i].name(), "a new OSD"), "used by Ceph", osds[i].Disk
			out.Disks = append(out.Disks, own)
		} else {
			out.Disks = append(out.Disks, d.Inspect(ctx))
		}
	}
	return out, nil
}

func (h *Host) wipe(ctx context.Context, order *berthv1.WipeOrder) error {
	d, err := h.diskNamed(order.GetDisk())
	if err != nil {
		return err
	}
	label, _, err := d.Label(ctx)
	if err != nil {
		return err
	}
	if label != "" && (slices.Contains(order.GetProtectedOsds(), label) || exists(h.path("osd", label))) {
		return problem.New(problem.Conflict, "disk", "disk %s holds data of the Ceph cluster", d.Name).WithRemedy("remove it first with berth storage remove")
	}
	if err := d.Wipe(ctx, order.GetContent()); err != nil {
		return err
	}
	h.log.Info("wiped a disk", "disk", d.Name, "device", d.Path, "content", order.GetContent())
	h.tasks.Add(taskBuild)
	return nil
}

// configure stores new settings, and has the controller act on them.
func (h *Host) configure(ctx context.Context, next *berthv1.CephMember) error {
	stored, err := h.member()
	keepRotatedKeys(stored, next)
	switch err = cmp.Or(err, h.checkHost()); {
	case err != nil:
		return err
	case stored != nil && stored.GetFsid() != next.GetFsid():
		return problem.New(problem.Conflict, "", "the host belongs to another Ceph cluster").WithRemedy("take that over with berth storage enable -adopt %s", stored.GetFsid())
	case stored != nil && stored.GetHost() != next.GetHost():
		return problem.New(problem.Conflict, "", "Ceph knows the host as %s", stored.GetHost()).WithRemedy("declare it under that name")
	case len(next.GetMonitors()) == 0 || proto.Equal(stored, next):
		return nil
	case stored == nil:
		if err := checkKeyType(ctx, next); err != nil {
			return err
		}
	}
	data, err := proto.Marshal(next)
	if err == nil {
		err = h.writeConfiguration(next)
	}
	if err == nil {
		err = atomicfile.Write(h.path(memberFile), data, 0o600, atomicfile.SyncDir)
	}
	h.tasks.Add(taskSupervise)
	h.tasks.Add(taskBuild)
	return err
}

// report describes the host. Monitor is set if its monitor has a store.
func (h *Host) report(ctx context.Context, m *berthv1.CephMember) (*berthv1.CephHostStatus, error) {
	if len(m.GetMonitors()) == 0 && !exists(h.path(memberFile)) {
		supported, err := supportsAES256K(ctx)
		return &berthv1.CephHostStatus{SupportsAes256K: supported}, err
	}
	osds, err := h.osds()
	out := &berthv1.CephHostStatus{Monitor: exists(h.path("mon")), Problem: h.problem("monitor", "manager", "ceph-mon", "ceph-mgr")}
	installed := h.version(ctx)
	out.Version, out.Release, out.SupportsAes256K = installed.version, installed.release, installed.supportsAES256K
	out.Outdated, out.Gateway = h.outdatedTypes(m), h.gatewayState(ctx)
	if m.GetMetadataServer() {
		out.MetadataServerProblem = h.problem("metadata server", "ceph-mds")
	}
	for _, o := range osds {
		smart := h.assessment(o)
		out.Disks = append(out.Disks, &berthv1.CephDiskStatus{
			Name: o.Disk, Uuid: o.UUID, Osd: o.name(), Problem: h.problem("disk "+o.Disk, "ceph-"+o.name()), Smart: smart.state, SmartReason: smart.reason,
		})
	}
	for _, name := range m.GetDisks() {
		if !slices.ContainsFunc(osds, func(o *osd) bool { return o.Disk == name }) {
			out.Disks = append(out.Disks, &berthv1.CephDiskStatus{Name: name, Problem: h.problem("disk " + name)})
		}
	}
	return out, err
}

// leave stops the daemons and deletes their files.
func (h *Host) leave(ctx context.Context, withOSDs bool) error {
	return holding(ctx, h.building, func() error {
		if osds, err := h.osds(); err != nil {
			return err
		} else if len(osds) > 0 && !withOSDs {
			return problem.New(problem.Conflict, "", "the host still has an OSD on disk %s", osds[0].Disk)
		}
		return holding(ctx, h.running, func() error {
			if err := h.stopAll(ctx); err != nil {
				return err
			}
			h.problems.Clear()
			h.gatewayAdmin.Store(nil)
			return holding(ctx, h.storing, func() error { return persist.Delete(h.log, h.dir, persist.Requested("the host's removal from Ceph")) })
		})
	})
}
