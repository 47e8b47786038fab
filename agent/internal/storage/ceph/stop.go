package ceph

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"syscall"

	"github.com/berthd/berth/agent/internal/storage"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// checkStop asks Ceph whether it keeps serving without a host's daemons of these types. It asks only about those
// that Ceph uses: while it lacks the others, it may refuse everything, and their host may need a reboot.
func (c client) checkStop(ctx context.Context, host *berthv1.CephHostStatus, kinds ...string) (*berthv1.CephStopCheck, error) {
	check := &berthv1.CephStopCheck{Idle: true}
	for _, kind := range kinds {
		names, err := c.inUse(ctx, host, kind)
		if err != nil {
			return nil, err
		} else if len(names) == 0 {
			continue
		}
		check.Idle = false
		_, err = c.ceph(ctx, append([]string{kind, "ok-to-stop"}, names...)...)
		if code := syscall.Errno(storage.ExitCode(err)); code == syscall.EBUSY || code == syscall.EAGAIN { // Ceph's own message has counters
			check.Refusal = map[string]string{
				"osd": "Ceph cannot spare " + strings.Join(names, ", ") + " yet: some data would have too few copies",
				"mon": "Ceph cannot spare the monitor yet: the others would have no quorum",
				"mds": "Ceph cannot spare the metadata server yet: no other can take over",
			}[kind] + "; see berth storage status"
			return check, nil
		} else if err != nil {
			return nil, err
		}
	}
	return check, nil
}

// inUse returns the names of a host's OSDs that are up, of its monitor if that is in the quorum, or of its
// metadata server if that is active.
func (c client) inUse(ctx context.Context, host *berthv1.CephHostStatus, kind string) (names []string, err error) {
	switch name := host.GetName(); {
	case kind == "osd":
		var osds osdMap
		err = c.query(ctx, &osds, "osd", "dump")
		for _, o := range osds.OSDs {
			if o.Up == 1 && slices.ContainsFunc(host.GetDisks(), func(d *berthv1.CephDiskStatus) bool { return d.GetUuid() == o.UUID }) {
				names = append(names, fmt.Sprint("osd.", o.ID))
			}
		}
	case kind == "mon" && host.GetMonitor():
		var state clusterState
		if err = c.query(ctx, &state, "quorum_status"); slices.Contains(state.Quorum, name) {
			names = []string{name}
		}
	case kind == "mds" && host.GetMonitor():
		var fs fsMap
		if err = c.query(ctx, &fs, "fs", "dump"); fs.describe().GetActive() == name {
			names = []string{name}
		}
	}
	return names, err
}
