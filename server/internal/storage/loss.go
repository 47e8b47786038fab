package storage

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/berthd/berth/internal/fleet/failure"
	"github.com/berthd/berth/internal/storage/storagekind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// Losses finds the volumes that exist only on a lost host, and the shared pools that it serves.
var Losses = feature.LossSource{Prepare: func(view *state.View) func(*feature.Loss) {
	var pools []servedPool
	for r := range view.Resources(storagekind.StoragePool.Name, "") {
		p := servedPoolOf(view, r)
		p.users = sync.OnceValue(func() []string {
			return feature.NamespacesOf(volumerules.Live(view, ""), func(v *berthv1.Volume) bool { return v.GetState().GetPool() == r.GetName() })
		})
		pools = append(pools, p)
	}
	return func(l *feature.Loss) {
		for _, p := range pools {
			p.addImpact(l)
		}
		if l.Instances != nil {
			addLocalVolumes(view, l)
		}
	}
}}

// addLocalVolumes reports the volumes on the lost nodes, except those of the instances that are already reported.
func addLocalVolumes(view *state.View, l *feature.Loss) {
	for _, n := range l.Nodes {
		for v := range view.VolumesOn(n.GetId()) {
			switch s := v.GetState(); {
			case s.GetPool() == "", s.GetFloating(), s.GetMissing(), volumerules.Deleted(v): // it has no data to lose
			case volumerules.InstanceOf(v) != nil && !volumerules.Owner(view, v).Stopped(): // the job's policy decides
			case slices.ContainsFunc(volumerules.Claims(view, v), func(c volumerules.Claim) bool { return l.Instances[c.Alloc.GetId()] != "" }):
			default:
				l.Add(&berthv1.FailureImpact{
					Verdict: failure.Fails, Kind: "volume", Namespace: v.GetNamespace(), Name: v.GetName(), Cause: failure.Data,
					Summary: fmt.Sprintf("volume %s/%s is lost", v.GetNamespace(), v.GetName()), Reason: "it exists only on " + n.GetName(),
					Remedy: "move it to a shared pool, or rely on its backups",
				})
			}
		}
	}
}

// servedPool is a shared pool with the addresses that its nodes connect to.
type servedPool struct {
	name    string
	servers []string
	// partial is set if the pool may have further servers.
	partial bool
	users   func() []string
}

func servedPoolOf(view *state.View, r *berthv1.Resource) servedPool {
	spec := storagekind.StoragePool.Spec(r)
	p := servedPool{name: r.GetName(), partial: spec.GetCsi() != nil}
	// The nodes know the address behind a DNS name, and behind a mount that an operator has created.
	var sources []string
	for n := range view.NodesReportingPool(p.name, "") {
		if source := n.GetAttributes()[failure.FileServerAttribute+p.name]; source != "" && !slices.Contains(sources, source) {
			sources = append(sources, source)
		}
	}
	switch files := spec.GetFilesystem(); {
	case files.GetType() == "mounted": // the source of a cluster filesystem names only the servers that a client asks first
		p.partial = slices.ContainsFunc(sources, func(source string) bool { return strings.Contains(source, ":/") })
	case len(sources) == 0:
		sources = slices.Concat(spec.GetRbd().GetMonitors(), spec.GetLun().GetTargets(), spec.GetLvm().GetTargets(),
			slices.Sorted(maps.Values(spec.GetCsi().GetParameters())), []string{files.GetSource()})
	}
	p.servers = hostsIn(strings.Join(sources, ","))
	return p
}

// hostsIn returns the hosts, with their ports, in a list of addresses, URLs and mount sources such as "HOST:/PATH",
// "//HOST/SHARE" and "HOST@NETWORK:/NAME".
func hostsIn(list string) (hosts []string) {
	for item := range strings.SplitSeq(list, ",") {
		if _, rest, isURL := strings.Cut(item, "//"); isURL {
			item = rest
		}
		if end := strings.IndexAny(item, "/@"); end >= 0 {
			item = strings.TrimSuffix(item[:end], ":")
		}
		if item != "" {
			hosts = append(hosts, item)
		}
	}
	return hosts
}

func (p servedPool) addImpact(l *feature.Loss) {
	i := slices.IndexFunc(p.servers, l.Reaches)
	if i < 0 {
		return
	}
	impact := &berthv1.FailureImpact{
		Kind: storagekind.StoragePool.Name, Name: p.name, Cause: failure.Storage, DependentNamespaces: p.users(),
		Reason: "it is served from " + p.servers[i], Remedy: "serve the pool from outside the cluster, or from several hosts",
	}
	switch {
	case len(p.users()) == 0:
		impact.Verdict, impact.Summary = failure.Survives, "storage pool "+p.name+" has no volumes to lose"
	case p.partial:
		impact.Verdict, impact.Summary, impact.Remedy = failure.Unknown, "storage pool "+p.name+" may stop", "check that other servers can take over"
	case !slices.ContainsFunc(p.servers, func(address string) bool { return !l.Reaches(address) }):
		impact.Verdict, impact.Summary = failure.Fails, "storage pool "+p.name+" stops"
	default: // nothing shows whether the others serve the same data
		impact.Verdict, impact.Summary = failure.Unknown, "storage pool "+p.name+" may stop"
		impact.Reason, impact.Remedy = fmt.Sprintf("%s is one of its %d servers", p.servers[i], len(p.servers)), "check that the others can take over"
	}
	l.Add(impact)
}
