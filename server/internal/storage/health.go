package storage

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/berthd/berth/internal/storage/storagekind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/storage/volumerules"
	"github.com/berthd/berth/server/internal/storage/volumes"
)

// measureGrace is how long a new leader may need to measure every volume.
const measureGrace = 30 * time.Minute

func (a *Service) health() feature.HealthSource {
	return feature.HealthSource{Kinds: []string{storagekind.StoragePool.Name}, Find: func(_ context.Context, r *feature.Report) {
		r.Unready(storagekind.StoragePool.About(), func(_ *berthv1.Resource, p *feature.Problem) { p.Critical = true })
		for _, f := range a.Volumes.Forecasts(r.View) {
			if f.GetName() != volumerules.LocalPool || f.GetProvisionedMib() > 0 {
				addPool(r, f)
			}
		}
		for v := range volumerules.Live(r.View, "") {
			usage := a.Volumes.Usage(v)
			addVolume(r, v, usage.UsedMiB)
			addFullVolume(r, v, usage)
			addRestore(r, v)
			a.addUnadopted(r, v)
		}
		addQuotas(r)
	}}
}

// addQuotas reports the namespaces that are above their storage quota.
func addQuotas(r *feature.Report) {
	for ns := range r.View.Namespaces() {
		if name := ns.GetName(); volumerules.AboveQuota(r.View, name) {
			r.Add(feature.Problem{
				Kind: "namespace", Namespace: name, Check: "storage", Summary: "is above its storage quota", NextStep: "berth volume list -n " + name,
				Cause: fmt.Sprintf("%d of %d MiB are in use", volumerules.NamespaceMiB(r.View, name), ns.EffectiveQuota().GetStorageMib()),
			})
		}
	}
}

func addPool(r *feature.Report, f volumes.Forecast) {
	p := feature.Problem{Kind: storagekind.StoragePool.Name, Name: strings.TrimSuffix(f.GetName()+"@"+f.GetNodeName(), "@"), NextStep: "berth volume pools"}
	unknown := func(checks ...string) {
		for _, check := range checks {
			r.Add(feature.Problem{Kind: p.Kind, Name: p.Name, Check: check, Settling: true})
		}
	}
	if f.GetProblem() != "" {
		// A silent node, and a pool that no node can use, are problems of their own.
		res, access := r.View.Resource(storagekind.StoragePool.Ref("", f.GetName())), p
		access.Settling = r.Changing(res) || res != nil && !res.Ready() || f.NodeID != "" && r.View.Node(f.NodeID).GetStatus() != berthv1.Node_ready
		access.Check, access.Summary, access.Cause = "access", "is unusable on a node", f.GetProblem()
		r.Add(access)
		unknown("degraded")
	}
	if f.GetWarning() != "" {
		p.Check, p.Summary, p.Cause = "degraded", "is degraded", f.GetWarning()
		r.Add(p)
	}
	// A shared pool fills up although one node cannot use it.
	if !f.Measured || f.GetProblem() != "" && f.NodeID != "" {
		unknown("full", "filling")
		return
	}
	p.Cause = fmt.Sprintf("%.1f of %.1f GiB are in use", float64(f.GetUsedMib())/1024, float64(f.GetCapacityMib())/1024)
	r.Filling(p, f.FullIn)
	p.Check, p.Summary, p.Critical = "full", "is %d%% full", true
	r.Full(p, float64(f.GetUsedMib()), float64(f.GetCapacityMib()))
}

func addVolume(r *feature.Report, v *berthv1.Volume, usedMiB uint64) {
	add := func(check, summary, cause string, critical bool) {
		r.Add(feature.Problem{
			Kind: "volume", Namespace: v.GetNamespace(), Name: v.GetName(), Check: check, Summary: summary, Cause: cause, Critical: critical,
			NextStep: feature.Command("volume status", v.GetNamespace(), v.GetName()),
		})
	}
	x := v.GetState()
	switch status := v.GetStatus(); {
	case x.GetMissing():
		add("data", "has lost its data", cmp.Or(v.GetStatusReason(), "pool "+x.GetPool()+" does not have it"), true)
	case status == berthv1.Volume_unavailable:
		add("data", "is unavailable", v.GetStatusReason(), true)
	case status == berthv1.Volume_conflict:
		add("conflict", "has the name of another volume", v.GetStatusReason(), false)
	}
	for _, w := range x.GetWriters() {
		if w.GetFault() != "" {
			add("filesystem", "has a faulty filesystem", w.GetFault(), true)
		}
	}
	if x.GetSnapshotError() != "" {
		add("snapshot", "has missed a scheduled snapshot", x.GetSnapshotError(), false)
	}
	if storagekind.Oversize(v) && volumerules.IsDirectory(v) {
		add("size", "is closed to writers, because it has grown past the storage quota", fmt.Sprintf("%d MiB are in use", x.GetOversizeMib()), true)
	} else if storagekind.Oversize(v) {
		summary, old := "is read-only, because it holds more than its size", volumerules.OldWriters(r.View, v)
		if old != "" {
			summary = "holds more than its size, and is read-only on upgraded nodes only"
		}
		add("size", summary, fmt.Sprintf("%d of %d MiB are in use%s", x.GetOversizeMib(), v.GetSpec().GetSizeMib(), old), true)
	} else if size := x.GetSizeMib(); v.GetSpec().GetShared() && size > 0 && usedMiB > size {
		add("size", "holds more than its size", fmt.Sprintf("%d of %d MiB are in use", usedMiB, size), false)
	} else if v.GetSpec().GetShared() && usedMiB == 0 && r.Leading < measureGrace {
		r.Add(feature.Problem{Kind: "volume", Namespace: v.GetNamespace(), Name: v.GetName(), Check: "size", Settling: true})
	}
}

// addUnadopted reports a directory of an earlier release that an upgraded node cannot add to its pool.
func (a *Service) addUnadopted(r *feature.Report, v *berthv1.Volume) {
	if v.GetSpec() != nil {
		return
	}
	if err := a.Volumes.AdoptionError(v); err != nil {
		r.Add(feature.Problem{
			Kind: "volume", Namespace: v.GetNamespace(), Name: v.GetName(), Check: "adoption", Summary: "cannot join the pool " + volumerules.LocalPool, Cause: err.Error(),
			NextStep: feature.Command("volume status", v.GetNamespace(), v.GetName()),
		})
	}
}

// addRestore reports an unfinished restore, and a volume that one has left incomplete.
func addRestore(r *feature.Report, v *berthv1.Volume) {
	restore := volumerules.RestoreOf(r.View, v, r.Now)
	if !restore.Unfinished() && !restore.Incomplete() {
		return
	}
	p := feature.Problem{
		Kind: "volume", Namespace: v.GetNamespace(), Name: v.GetName(), Check: "restore", Summary: "is being restored", Cause: restore.GetSummary(),
		Critical: restore.Incomplete() || restore.GetPhase() == berthv1.RestoreStatus_writing && restore.GetReason() != "",
		NextStep: feature.Command("volume status", v.GetNamespace(), v.GetName()),
	}
	if restore.Incomplete() {
		p.Summary = "is incomplete"
	} else if vm := v.GetState().GetVm(); vm != "" {
		p.Owner = "vm/" + vm
	}
	if restore.GetTime() != nil {
		p.Since = restore.GetTime().AsTime()
	}
	r.Add(p)
}

// addFullVolume reports a mounted filesystem that has little space left.
func addFullVolume(r *feature.Report, v *berthv1.Volume, usage volumes.Usage) {
	p := feature.Problem{Kind: "volume", Namespace: v.GetNamespace(), Name: v.GetName(), Check: "full"}
	switch {
	case len(v.GetState().GetWriters()) == 0:
	case usage == volumes.Usage{} && r.Leading < measureGrace:
		p.Settling = true
		r.Add(p)
	case usage.FilesystemMiB > 0 && usage.UsedMiB > usage.FilesystemMiB/2: // most volumes need no text
		p.Summary, p.Cause = "is %d%% full", fmt.Sprintf("%d of %d MiB are in use", usage.UsedMiB, usage.FilesystemMiB)
		p.NextStep = feature.Command("volume status", v.GetNamespace(), v.GetName())
		r.Full(p, float64(usage.UsedMiB), float64(usage.FilesystemMiB))
	}
}
