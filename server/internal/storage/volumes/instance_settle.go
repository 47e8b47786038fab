package volumes

import (
	"cmp"
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/lineage"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

const instanceWorkers = 8

// instanceController moves the volumes of instances into and out of the recycle bin. It is keyed by job.
func (m *Manager) instanceController() *controller.Controller[controller.Key] {
	return &controller.Controller[controller.Key]{
		Name: "instance-volumes", Log: m.cfg.Log, Workers: instanceWorkers, MaxBackoff: writerPoll, Reconcile: m.settleInstances,
		Sources: []controller.Source[controller.Key]{m.jobsWithVolumes},
	}
}

func (m *Manager) settleInstances(ctx context.Context, job controller.Key) (_ time.Duration, failure error) {
	view := m.cfg.Store.View()
	claims := lineage.NewIndex(view)
	for _, v := range slices.Collect(lineage.VolumesOfJob(view, job.Namespace, job.Name)) {
		next := claims.Settle(v, time.Now())
		if next != v {
			err := m.commit(ctx, &berthv1.PoolVolumeChanged{Volume: cmp.Or(next, v), CheckRevision: v.GetModifyRevision(), Remove: next == nil})
			if next == nil && err == nil {
				err = m.keepIfNodeReturned(ctx, v)
			}
			if !problem.IsStale(err) { // otherwise that change repeats this call
				failure = cmp.Or(failure, err)
			}
		}
		if x := next.GetState(); volumerules.Deleted(next) && (!volumerules.Deleted(v) || volumerules.AsRetained(next).GetBytes() == 0 && !x.GetMissing()) {
			m.Stat(ctx, next) // the recycle bin shows its size
		}
	}
	return 0, failure
}

// keepIfNodeReturned stores a removed record again if its node has registered meanwhile. That node may already have
// reported the volume, and reports it only once in a session.
func (m *Manager) keepIfNodeReturned(ctx context.Context, removed *berthv1.Volume) error {
	v := proto.CloneOf(removed)
	v.State.Writers, v.State.Instance.Reason = nil, cmp.Or(v.State.Instance.Reason, lineage.ReasonLeftBehind)
	for {
		view := m.cfg.Store.View()
		if view.Node(v.GetNodeId()) == nil || recordWithID(view, v.GetState().GetId()) != nil {
			return nil
		}
		volumerules.NameInstanceVolume(view, v)
		// The instance's next volume may take the name meanwhile.
		if err := m.replace(ctx, nil, v); !problem.Is(err, problem.Exists) || view.Revision() == m.cfg.Store.View().Revision() {
			return err
		}
	}
}

// jobsWithVolumes is the source of the jobs that have instance volumes. It follows jobs, nodes and allocations only once
// such a volume exists.
func (m *Manager) jobsWithVolumes(ctx context.Context, add func(controller.Key)) {
	counts := volumesByJob{store: m.cfg.Store, count: map[controller.Key]int{}}
	feed := controllers.Feed[controller.Key]{Store: m.cfg.Store, Tables: []state.Table{state.TableVolumes}, All: counts.rebuild, Changed: counts.changed}
	waiting, found := context.WithCancel(ctx)
	defer found()
	feed.Run(waiting, func(controller.Key) { found() })
	feed.Tables = append(feed.Tables, state.TableJobs, state.TableNodes, state.TableAllocs)
	feed.Run(ctx, add)
}

// volumesByJob counts the instance volumes of each job.
type volumesByJob struct {
	store *state.Store
	count map[controller.Key]int
}

// adjust adds n to the count of a volume's job, if it has one. v may be nil.
func (x volumesByJob) adjust(v *berthv1.Volume, n int, add func(controller.Key)) {
	if i := volumerules.InstanceOf(v); i != nil {
		key := controller.Key{Namespace: v.GetNamespace(), Name: i.GetJob()}
		if x.count[key] += n; x.count[key] <= 0 {
			delete(x.count, key)
		}
		add(key)
	}
}

func (x volumesByJob) rebuild(view *state.View, add func(controller.Key)) {
	clear(x.count)
	for v := range view.Volumes("") {
		x.adjust(v, 1, add)
	}
}

func (x volumesByJob) changed(c *state.Change, add func(controller.Key)) {
	key := controller.Key{Namespace: c.Namespace}
	switch c.Table {
	case state.TableVolumes:
		before, _ := c.Before().(*berthv1.Volume)
		after, _ := c.Item().(*berthv1.Volume)
		x.adjust(after, 1, add)
		x.adjust(before, -1, add)
		return
	case state.TableNodes:
		if c.Kind != state.Updated || poolsChanged(c) {
			for v := range x.store.View().VolumesOn(c.Key()) {
				x.adjust(v, 0, add)
			}
		}
		return
	case state.TableJobs:
		job, _ := cmp.Or(c.Item(), c.Before()).(*berthv1.Job)
		key.Name = job.GetName()
	case state.TableAllocs:
		before, row := c.Allocs()
		if !row.Exists() {
			row = before
		}
		key = controller.Key{Namespace: row.Namespace(), Name: row.Job()}
	}
	if x.count[key] > 0 {
		add(key)
	}
}
