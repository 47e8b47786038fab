package storage

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/berthd/berth/internal/lib/controller"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
)

const (
	maxIntentBytes = 256
	// volumePoll is how often an unfinished change checks whether its call has ended and its node is ready.
	volumePoll = 2 * time.Second
	// volumeOrderTimeout limits one attempt. Deleting many files is slow.
	volumeOrderTimeout = 10 * time.Minute
	// volumeWorkers allows for orders that copy a volume or wait for a hung pool.
	volumeWorkers = 64
)

// volumeID identifies a named volume. nodeID is empty for a volume in a pool.
type volumeID struct{ namespace, name, nodeID string }

func idOfVolume(v *berthv1.Volume) volumeID {
	return volumeID{v.GetNamespace(), v.GetName(), v.GetNodeId()}
}

// LogValue implements slog.LogValuer.
func (k volumeID) LogValue() slog.Value {
	return slog.GroupValue(slog.String("namespace", k.namespace), slog.String("volume", k.name), slog.String("node_id", k.nodeID))
}

// volumeLocks allows one order per volume at a time. Otherwise a repeated deletion could arrive
// after the volume was created again.
type volumeLocks struct{ held sync.Map }

// tryLock returns either unlock, or a channel that is closed when the holder unlocks.
func (l *volumeLocks) tryLock(key volumeID) (unlock func(), busy <-chan struct{}) {
	released := make(chan struct{})
	if other, held := l.held.LoadOrStore(key, released); held {
		return nil, other.(chan struct{})
	}
	return func() { l.held.Delete(key); close(released) }, nil
}

// RunVolumes reconciles the volumes in pools, and finishes interrupted creations and deletions of
// other volumes, until ctx is cancelled. The leader runs it in each term.
func (a *Service) RunVolumes(ctx context.Context) {
	addUnfinished := func(v *berthv1.Volume, add func(volumeID)) {
		if v.GetSpec() != nil {
			add(volumeID{namespace: v.GetNamespace(), name: v.GetName()})
		} else if v.GetIntent() != nil {
			add(idOfVolume(v))
		}
	}
	feed := controllers.Feed[volumeID]{
		Store: a.Store, Tables: []state.Table{state.TableVolumes},
		All: func(view *state.View, add func(volumeID)) {
			for v := range view.Volumes("") {
				addUnfinished(v, add)
			}
		},
		Changed: func(c *state.Change, add func(volumeID)) {
			v, _ := c.Item().(*berthv1.Volume)
			addUnfinished(v, add)
		},
	}
	c := controller.Controller[volumeID]{
		Name: "volumes", Log: a.Log, Workers: volumeWorkers, MaxBackoff: 10 * time.Second,
		Reconcile: volumeService{a: a}.resume, Sources: []controller.Source[volumeID]{feed.Run},
	}
	var wg sync.WaitGroup
	wg.Go(func() { a.Volumes.Run(ctx) })
	c.Run(ctx)
	wg.Wait()
}

// resume repeats the order for a volume that has an intent.
func (s volumeService) resume(ctx context.Context, key volumeID) (time.Duration, error) {
	if key.nodeID == "" {
		return s.a.Volumes.Reconcile(ctx, key.namespace, key.name)
	}
	unlock, _ := s.a.volumeLocks.tryLock(key)
	if unlock == nil {
		return volumePoll, nil
	}
	defer unlock()
	view := s.a.Store.View()
	v := view.Volume(key.namespace, key.name, key.nodeID)
	if v.GetIntent() == nil {
		return 0, nil
	}
	if node := view.Node(key.nodeID); node == nil || node.GetStatus() != berthv1.Node_ready {
		return volumePoll, nil
	}
	ctx, cancel := context.WithTimeout(ctx, volumeOrderTimeout)
	defer cancel()
	// A deposed leader's intent may have been finished or cancelled.
	if err := s.a.Leadership.VerifyLeader(ctx); err != nil {
		return 0, err
	}
	refused, err := s.order(ctx, v, v.GetStatus() != berthv1.Volume_deleting, v.GetIntent())
	switch {
	case refused:
		s.a.Log.Warn("an agent refused an interrupted volume change; cancelling it", slog.Any("", key), slog.Any("error", err))
		return 0, s.record(ctx, v, berthv1.VolumeChanged_abort, nil)
	case err != nil:
		return 0, err
	}
	return 0, s.awaitReport(ctx, v)
}

// order has the agent create or delete a volume. refused is set if the error is the agent's answer.
// After any other error, the outcome is unknown.
func (s volumeService) order(ctx context.Context, v *berthv1.Volume, create bool, intent *berthv1.VolumeIntent) (refused bool, err error) {
	order := &berthv1.StreamOrder{Order: &berthv1.StreamOrder_DeleteVolume{
		DeleteVolume: &berthv1.DeleteVolumeRequest{Namespace: v.GetNamespace(), Name: v.GetName()},
	}}
	if create {
		view := s.a.Store.View()
		q := &berthv1.CreateVolumeRequest{
			Namespace: v.GetNamespace(), Name: v.GetName(), Owner: intent.GetOwner(), Mode: intent.GetMode(),
			NamespaceId: view.NamespaceID(v.GetNamespace()), JobNamespaceId: view.SuccessorID(v.GetNamespace()),
		}
		if intent.GetAdopt() {
			q.Adopt = v.GetName()
		}
		order.Order = &berthv1.StreamOrder_CreateVolume{CreateVolume: q}
	}
	return s.send(ctx, v.GetNodeId(), order)
}

// send is like order, for any order.
func (s volumeService) send(ctx context.Context, nodeID string, order *berthv1.StreamOrder) (refused bool, err error) {
	stream, err := s.a.Open(ctx, nodeID, order)
	if err != nil {
		return false, err
	}
	defer stream.Close()
	agent := &answerStream{Stream: stream}
	err = rpc.Drain(ctx, agent, func(*berthv1.StreamFrame) error { return nil })
	return agent.refused, err
}

// answerStream records whether the agent sent a problem.
type answerStream struct {
	rpc.Stream
	refused bool
}

func (s *answerStream) Recv() (*berthv1.StreamFrame, error) {
	frame, err := s.Stream.Recv()
	s.refused = frame.GetProblem() != nil
	return frame, err
}
