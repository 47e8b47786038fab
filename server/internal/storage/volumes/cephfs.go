package volumes

import (
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// The Ceph cluster that Berth runs gets its filesystem when the first shared volume is created.

const awaitingFilesystem = "waiting for a metadata server of Ceph's filesystem"

// cephOf returns the status of the cluster whose filesystem holds a volume, or nil.
func cephOf(view *state.View, v *berthv1.Volume) *berthv1.CephStatus {
	if !volumerules.OnCephFS(view, v) {
		return nil
	}
	return storagekind.CephStatus(view.Resource(storagekind.Ceph.Ref("", storagekind.Ceph.FixedName)))
}

// awaitsFilesystem reports whether a volume's creation waits for a metadata server. It fails if no host can run one.
func awaitsFilesystem(view *state.View, v *berthv1.Volume) (wait bool, err error) {
	ceph := cephOf(view, v)
	if ceph == nil || ceph.GetFilesystem().GetActive() != "" {
		return false, nil
	}
	for _, h := range ceph.GetHosts() {
		if text := h.GetMetadataServerProblem(); text != "" {
			err = refused(problem.New(problem.Conflict, "pool", "shared volumes need a metadata server, which host %s cannot run: %s", h.GetName(), text))
		} else if h.GetMonitor() {
			return true, nil
		}
	}
	return err == nil, err
}
