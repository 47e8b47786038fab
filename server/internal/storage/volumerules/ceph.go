package volumerules

import (
	"fmt"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/storage/storagekind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// OnCephFS reports whether a volume is a shared one in the Ceph cluster that Berth runs.
func OnCephFS(s State, v *berthv1.Volume) bool {
	return v.GetSpec().GetShared() && PoolNamed(s, v.GetState().GetPool()).Spec.GetRbd().GetCeph() != ""
}

// SharedDisksWarning returns a warning if a backup target is a bucket of the Ceph cluster that Berth runs, while
// that also has a pool for volumes.
func SharedDisksWarning(view *state.View, target *berthv1.Resource) string {
	status := storagekind.CephStatus(view.Resource(storagekind.Ceph.Ref("", storagekind.Ceph.FixedName)))
	endpoints, pools := []string{status.GetS3Endpoint()}, []string(nil)
	for _, h := range status.GetHosts() {
		endpoints = append(endpoints, "http://"+h.GetGateway().GetAddress())
	}
	for r := range view.Resources(storagekind.StoragePool.Name, "") {
		if storagekind.StoragePool.Spec(r).GetRbd().GetCeph() != "" {
			pools = append(pools, r.GetName())
		}
	}
	location := storagekind.BackupTarget.Spec(target).GetLocation()
	if len(pools) == 0 || !slices.ContainsFunc(endpoints, func(url string) bool { return strings.HasPrefix(location, "s3:"+url+"/") }) {
		return ""
	}
	return fmt.Sprintf("backup target %s shares its disks with the pool %s, so the loss of this cluster loses those volumes and their backups",
		target.GetName(), strings.Join(pools, ", "))
}
