package volumes

import (
	"context"
	"iter"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/berthd/berth/internal/storage/storagekind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/storage/footprint"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

const (
	usageInterval = time.Minute
	// usageRetry applies if an agent has not answered, as while it reconnects after a snapshot restore.
	usageRetry = 5 * time.Second
	// probeTimeout limits a round of probes, and statTimeout the question about one volume.
	probeTimeout = 20 * time.Second
	statTimeout  = 2 * time.Second
	maxProbes    = 32 // concurrent
	maxUnknown   = 100
)

// usageCache holds the usage that nodes have reported to this server. It is never written to the log.
type usageCache struct {
	pools    sync.Map // volumerules.Place to *probed
	volumes  sync.Map // ID to Usage
	surveyed sync.Map // ID to the revision of the record that was last compared with its pool
}

// probed is the result of a probe.
type probed struct {
	usedMiB uint64
	unknown []string
	problem string
	// history is the usage of the last day.
	history []usageSample
}

func (c *usageCache) pool(place volumerules.Place) *probed {
	value, _ := c.pools.Load(place)
	p, _ := value.(*probed)
	return p
}

// Usage is a measurement of a volume. FilesystemMiB is 0 unless the node had mounted the volume's own filesystem.
type Usage struct{ UsedMiB, FilesystemMiB uint64 }

// Usage returns the last known usage of a volume, or zeros.
func (m *Manager) Usage(v *berthv1.Volume) Usage {
	value, _ := m.usage.volumes.Load(v.GetState().GetId())
	usage, _ := value.(Usage)
	return usage
}

// Stat asks a node for the usage and the snapshots of a volume. After a failure, the last known usage stays.
func (m *Manager) Stat(ctx context.Context, v *berthv1.Volume) { m.stat(ctx, v, statTimeout) }

// stat reports whether the survey should be repeated soon, because a ready node could not be reached.
func (m *Manager) stat(ctx context.Context, v *berthv1.Volume, timeout time.Duration) (retry bool) {
	if v.GetStatus() != berthv1.Volume_ready || v.GetState().GetStandby() || footprint.DefinitionOnly(v) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	_, err := m.surveyVolume(ctx, v)
	return err != nil && !hadNoEffect(err) && ctx.Err() == nil
}

// knownData returns the IDs of the volumes in each place.
func (m *Manager) knownData(known map[volumerules.Place][]string) map[volumerules.Place][]string {
	for v := range m.cfg.Store.View().Volumes("") {
		for place := range volumerules.Places(v) {
			known[place] = append(known[place], v.GetState().GetId())
		}
	}
	return known
}

// probe asks nodes for the usage and the contents of places.
func (m *Manager) probe(ctx context.Context, places []volumerules.Place) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	view, known := m.cfg.Store.View(), m.knownData(map[volumerules.Place][]string{})
	results := make([]*probed, len(places))
	var group errgroup.Group
	group.SetLimit(maxProbes)
	for i, place := range places {
		node, err := nodeIn(view, place, place.Pool, anyNode)
		if err != nil || ctx.Err() != nil {
			continue
		}
		group.Go(func() error {
			var result *berthv1.VolumeResult
			access, err := m.poolAccess(view, place.Pool)
			if err == nil {
				result, err = m.send(ctx, node, &berthv1.VolumeOrder{Action: berthv1.VolumeOrder_probe, Access: &berthv1.VolumeAccess{Pool: access}})
			}
			if results[i] = (&probed{usedMiB: result.GetUsedMib(), unknown: result.GetVolumeIds()}); err != nil {
				results[i].problem = reasonOf(err)
			}
			if place.Pool == volumerules.LocalPool && result.GetSizeMib() > result.GetUsedMib() {
				// The node reports its whole filesystem, of which only the capacity is Berth's.
				capacity := view.Node(node).GetHardware().GetDiskMib()
				results[i].usedMiB = capacity - min(capacity, result.GetSizeMib()-result.GetUsedMib())
			}
			return nil
		})
	}
	_ = group.Wait()
	m.knownData(known) // volumes may have been created or destroyed meanwhile
	for i, p := range results {
		if p != nil {
			ids := slices.Sorted(slices.Values(known[places[i]]))
			p.unknown = slices.DeleteFunc(p.unknown, func(id string) bool { _, found := slices.BinarySearch(ids, id); return found })
			p.unknown = p.unknown[:min(len(p.unknown), maxUnknown)]
			p.continueHistory(m.usage.pool(places[i]), time.Now())
			m.usage.pools.Store(places[i], p)
		}
	}
}

// usagePoller surveys the volumes at usageInterval. In between, it retries only those whose nodes did not answer.
type usagePoller struct {
	*Manager
	due        time.Time
	unanswered []*berthv1.Volume
}

func (p *usagePoller) reconcile(ctx context.Context, _ struct{}) (again time.Duration, _ error) {
	if time.Now().Before(p.due) {
		p.unanswered = p.retryUsage(ctx, p.unanswered)
	} else {
		p.unanswered = p.pollUsage(ctx)
		p.due = time.Now().Add(usageInterval)
	}
	if len(p.unanswered) > 0 {
		return usageRetry, nil
	}
	return max(time.Until(p.due), time.Millisecond), nil
}

// retryUsage is like pollUsage for some volumes, and for those of their places whose last probe has failed.
func (m *Manager) retryUsage(ctx context.Context, earlier []*berthv1.Volume) (unanswered []*berthv1.Volume) {
	view, places := m.cfg.Store.View(), map[volumerules.Place]bool{}
	var volumes []*berthv1.Volume
	for _, v := range earlier {
		if v = volumerules.Stored(view, v); v == nil {
			continue
		}
		volumes = append(volumes, v)
		if last := m.usage.pool(volumerules.PlaceOf(v)); last == nil || last.problem != "" {
			places[volumerules.PlaceOf(v)] = true
		}
	}
	if len(places) > 0 {
		m.probe(ctx, slices.Collect(maps.Keys(places)))
	}
	unanswered = m.statAll(ctx, volumes)
	m.reportUsage(slices.Values(volumes))
	return unanswered
}

// statAll surveys volumes, and returns those whose ready nodes could not be reached.
func (m *Manager) statAll(ctx context.Context, volumes []*berthv1.Volume) (unanswered []*berthv1.Volume) {
	var mu sync.Mutex
	var group errgroup.Group
	group.SetLimit(maxProbes)
	for _, v := range volumes {
		group.Go(func() error {
			if ctx.Err() == nil && m.stat(ctx, v, probeTimeout) {
				mu.Lock()
				defer mu.Unlock()
				unanswered = append(unanswered, v)
			}
			return nil
		})
	}
	_ = group.Wait()
	return unanswered
}

// pollUsage refreshes the usage of the pools that hold volumes, and of the volumes that are open,
// have changed or wait for quota. It returns the volumes to retry.
func (m *Manager) pollUsage(ctx context.Context) (unanswered []*berthv1.Volume) {
	view := m.cfg.Store.View()
	places, ids := map[volumerules.Place]bool{}, map[any]bool{}
	for place := range m.knownData(map[volumerules.Place][]string{}) {
		places[place] = true
	}
	for key := range m.usage.pools.Range { // one more probe shows that a place has become empty
		if place := key.(volumerules.Place); m.usage.pool(place).usedMiB > 0 && (place.NodeID == "" || len(m.usage.pool(place).unknown) > 0) {
			places[place] = true
		} else if !places[place] {
			m.usage.pools.Delete(place)
		}
	}
	m.probe(ctx, slices.Collect(maps.Keys(places)))
	var volumes []*berthv1.Volume
	for v := range view.Volumes("") {
		ids[v.GetState().GetId()] = true
		revision, _ := m.usage.surveyed.Load(v.GetState().GetId())
		open := len(v.GetState().GetWriters()) > 0 || volumerules.OnlyShared(v) && volumerules.InUse(view, v)
		if v.GetSpec() != nil && (open || volumerules.IsDirectory(v) && storagekind.Oversize(v) || revision != v.GetModifyRevision()) {
			volumes = append(volumes, v)
		}
	}
	for id := range m.usage.volumes.Range {
		if !ids[id] {
			m.usage.volumes.Delete(id)
			m.usage.surveyed.Delete(id)
		}
	}
	unanswered = m.statAll(ctx, volumes)
	m.reportUsage(m.cfg.Store.View().Volumes(""))
	return unanswered
}

// reportUsage passes the known usages of volumes to Config.Measured.
func (m *Manager) reportUsage(volumes iter.Seq[*berthv1.Volume]) {
	for v := range volumes {
		if usage, known := m.usage.volumes.Load(v.GetState().GetId()); known && v.GetSpec() != nil && m.cfg.Measured != nil {
			m.cfg.Measured(v, time.Now(), usage.(Usage).UsedMiB)
		}
	}
}
