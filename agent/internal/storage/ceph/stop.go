package ceph

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"syscall"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// checkStop asks Ceph whether it keeps serving without the host's daemons of these types.
func (h *Host) checkStop(ctx context.Context, m *berthv1.CephMember, kinds ...string) error {
	osds, err := h.osds()
	if err != nil {
		return err
	}
	for _, kind := range kinds {
		what, names := "", []string{m.GetHost()}
		switch {
		case kind == "osd":
			names = nil
			for _, o := range osds {
				if o.Formatted {
					names = append(names, o.name())
				}
			}
			what = strings.Join(names, ", ")
		case kind == "mon" && exists(h.path(kind)):
			what = "the monitor"
		case kind == "mds" && exists(h.path(kind)):
			what = "the metadata server"
		}
		if what == "" {
			continue
		}
		if _, err := h.client().ceph(ctx, append([]string{kind, "ok-to-stop"}, names...)...); err != nil {
			return problem.New(problem.Conflict, "", "Ceph cannot spare %s yet: %w", what, err)
		}
	}
	return nil
}

// checkStopOf is checkStop for another host, which may be dead. Its error is a conflict only if Ceph still has
// OSDs up there, and refuses.
func (c client) checkStopOf(ctx context.Context, host *berthv1.CephHostStatus) error {
	var osds osdMap
	if err := c.query(ctx, &osds, "osd", "dump"); err != nil {
		return err
	}
	var up []string
	for _, o := range osds.OSDs {
		if o.Up == 1 && slices.ContainsFunc(host.GetDisks(), func(d *berthv1.CephDiskStatus) bool { return d.GetUuid() == o.UUID }) {
			up = append(up, fmt.Sprint("osd.", o.ID))
		}
	}
	if len(up) == 0 {
		return nil
	}
	err := c.do(ctx, "osd ok-to-stop "+strings.Join(up, " "))
	if err == nil && host.GetMonitor() {
		_, err = c.ceph(ctx, "mon", "ok-to-stop", host.GetName())
	}
	if storage.ExitCode(err) == int(syscall.EBUSY) {
		return problem.New(problem.Conflict, "", "Ceph still uses the host, and cannot spare it yet: %w", err)
	}
	return err
}
