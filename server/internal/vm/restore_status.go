package vm

import (
	"slices"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// describeRestore adds the restore of a VM's disks, which takes precedence over most states.
func (x *reader) describeRestore(info *berthv1.VMInfo) {
	var volumes []string
	for _, d := range info.GetDisks() {
		if d.GetVolume() != "" {
			volumes = append(volumes, d.GetVolume())
		}
	}
	r := volumerules.RestoreAmong(x.view, info.GetNamespace(), volumes, time.Now())
	if r == nil {
		return
	}
	info.Restore = x.RestoreProgress(x.view, info.GetNamespace(), r)
	switch state := info.GetState(); {
	case state == berthv1.VMDeleting, r.GetPhase() == berthv1.RestoreStatus_failed:
	case r.GetPhase() == berthv1.RestoreStatus_creating && !slices.Contains([]string{berthv1.VMCreating, berthv1.VMStarting}, state):
		// The creation has failed, or the VM does not wait for that disk.
	case r.Incomplete() && state == berthv1.VMUnknown:
		info.Reason = r.GetSummary()
	case r.Incomplete():
		info.State, info.Reason = berthv1.VMFailed, r.GetSummary()
	default:
		info.State, info.Reason = berthv1.VMRestoring, r.GetSummary()
	}
}
