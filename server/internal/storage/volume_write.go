package storage

import (
	"cmp"
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
	"github.com/berthd/berth/server/internal/storage/volumes"
)

// volumeReportTimeout limits the wait for a node to report a volume change that it has made.
const volumeReportTimeout = 30 * time.Second

func (s volumeService) CreateVolume(ctx context.Context, q *berthv1.CreateVolumeRequest) (*berthv1.Volume, error) {
	q = proto.CloneOf(q)
	q.Namespace = rpc.NamespaceOf(q)
	if err := volumes.CheckName("name", q.GetName()); err != nil {
		return nil, err
	}
	view := s.a.Store.View()
	if _, err := rpc.FindNamespace(view, q.GetNamespace()); err != nil {
		return nil, err
	}
	intent := &berthv1.VolumeIntent{Owner: q.GetOwner(), Mode: q.GetMode()}
	if v := volumerules.Unowned(view, q.GetNamespace(), q.GetName()); v != nil {
		if q.GetAdopt() != v.GetName() || proto.Size(q.GetSpec()) > 0 {
			return nil, problem.New(problem.Exists, "name", "node %s has a volume %q that may belong to a deleted namespace of this name", v.GetNodeName(), v.GetName()).
				WithRemedy("choose another name; %s", volumerules.UnownedRemedy(v))
		}
		q.Spec, q.Adopt, q.Node, intent.Adopt = nil, "", cmp.Or(q.GetNode(), v.GetNodeId()), true
	}
	if q.GetSpec() != nil || q.GetAdopt() != "" {
		return s.createInPool(ctx, view, q)
	}
	node, err := nodeForVolume(view, q.GetNode())
	if err != nil {
		return nil, err
	}
	if view.Volume(q.GetNamespace(), q.GetName(), node.GetId()) == nil {
		if err := checkUnsizedVolume(ctx, view, q.GetNamespace()); err != nil {
			return nil, err
		}
		if err := checkVolumeCount(ctx, view, q.GetNamespace()); err != nil {
			return nil, err
		}
	}
	v := &berthv1.Volume{Namespace: q.GetNamespace(), Name: q.GetName(), NodeId: node.GetId(), NodeName: node.GetName()}
	if q.GetDryRun() {
		return v, nil
	}
	if err := s.change(ctx, v, berthv1.VolumeChanged_create, intent); err != nil {
		return nil, err
	}
	return findVolume(s.a.Store.View(), v.GetNamespace(), v.GetName(), node.GetId())
}

// nodeForVolume returns the given node, or the cluster's only node.
func nodeForVolume(view *state.View, nameOrID string) (*berthv1.Node, error) {
	if nameOrID == "" {
		if view.NodeCount() != 1 {
			return nil, problem.New(problem.Invalid, "node", "a node must be specified, because the cluster has %d nodes", view.NodeCount()).
				WithRemedy("select a node with -node; run berth node status to list them")
		}
		for node := range view.Nodes("") {
			nameOrID = node.GetId()
		}
	}
	node, err := rpc.FindNode(view, nameOrID)
	switch {
	case err != nil:
		return nil, err
	case node.GetStatus() != berthv1.Node_ready:
		return nil, problem.New(problem.Conflict, "node", "node %s is %s", node.GetName(), node.GetStatus()).WithRemedy("start its agent, or select another node")
	}
	return node, nil
}

func (s volumeService) DeleteVolume(ctx context.Context, q *berthv1.DeleteVolumeRequest) (*berthv1.DeleteVolumeResponse, error) {
	q = proto.CloneOf(q)
	q.Namespace = rpc.NamespaceOf(q)
	view := s.a.Store.View()
	v, err := findVolume(view, q.GetNamespace(), q.GetName(), q.GetNode())
	switch {
	case err != nil:
		return nil, err
	case v.GetState().GetVm() != "":
		return nil, errVMDisk(v)
	case v.GetSpec() != nil:
		kept, err := s.a.Volumes.Delete(ctx, v, q.GetPurge(), q.GetForce())
		return &berthv1.DeleteVolumeResponse{DataKept: kept}, err
	case v.GetType() == berthv1.VolumeHost:
		return nil, problem.New(problem.Invalid, "name", "%q is a host volume, which Berth never deletes", v.GetName()).
			WithRemedy("remove it from host_volumes in the configuration of node %s", v.GetNodeName())
	case view.Node(v.GetNodeId()).GetStatus() == berthv1.Node_ready:
		return &berthv1.DeleteVolumeResponse{}, s.change(ctx, v, berthv1.VolumeChanged_delete, &berthv1.VolumeIntent{})
	case q.GetForce():
		return &berthv1.DeleteVolumeResponse{DataKept: true}, s.record(ctx, v, berthv1.VolumeChanged_detach, nil)
	}
	return nil, problem.New(problem.Conflict, "name", "cannot delete volume %q: node %s is not connected", v.GetName(), v.GetNodeName()).
		WithRemedy("start its agent, or use -force to delete only the record")
}

func (s volumeService) record(ctx context.Context, v *berthv1.Volume, action berthv1.VolumeChanged_Action, intent *berthv1.VolumeIntent) error {
	_, err := s.a.Propose(ctx, func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_VolumeChanged{VolumeChanged: &berthv1.VolumeChanged{
			Action: action, Namespace: v.GetNamespace(), Name: v.GetName(), NodeId: v.GetNodeId(), Intent: intent,
		}}
	})
	return err
}

// change records an action, has the agent carry it out, and waits for the node's report. If it is
// interrupted, RunVolumes finishes the action.
func (s volumeService) change(ctx context.Context, v *berthv1.Volume, action berthv1.VolumeChanged_Action, intent *berthv1.VolumeIntent) error {
	if len(intent.GetOwner())+len(intent.GetMode()) > maxIntentBytes {
		return problem.New(problem.Invalid, "owner", "the owner or mode is too long").WithRemedy("use values such as 999:999 and 0750")
	}
	unlock, busy := s.a.volumeLocks.tryLock(idOfVolume(v))
	for ; unlock == nil; unlock, busy = s.a.volumeLocks.tryLock(idOfVolume(v)) {
		select {
		case <-busy:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	defer unlock()
	if err := s.record(ctx, v, action, intent); err != nil {
		return err
	}
	refused, err := s.order(ctx, v, action == berthv1.VolumeChanged_create, intent)
	switch {
	case err == nil:
		return s.awaitReport(ctx, v)
	case intent != nil && !refused:
		return problem.New(problem.Timeout, "name", "the change of volume %q was interrupted: %s", v.GetName(), problem.From(err).Reason).
			WithRemedy("it continues when node %s is reachable; check %s %s", v.GetNodeName(), problem.Command("berth volume status"), v.GetName())
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), volumeReportTimeout)
	defer cancel()
	_ = s.record(ctx, v, berthv1.VolumeChanged_abort, nil) // if this fails, the change can be resumed
	return err
}

func (s volumeService) awaitReport(ctx context.Context, v *berthv1.Volume) error {
	ctx, cancel := context.WithTimeout(ctx, volumeReportTimeout)
	defer cancel()
	for ctx.Err() == nil {
		watch := s.a.Store.Watch(state.Topic{Table: state.TableVolumes, Key: state.JobKey(v.GetNamespace(), v.GetName())})
		status := s.a.Store.View().Volume(v.GetNamespace(), v.GetName(), v.GetNodeId()).GetStatus()
		if status != berthv1.Volume_creating && status != berthv1.Volume_deleting {
			watch.Close()
			return nil
		}
		select {
		case <-watch.C:
		case <-ctx.Done():
		}
		watch.Close()
	}
	return problem.New(problem.Timeout, "name", "node %s has not confirmed the change of volume %q", v.GetNodeName(), v.GetName()).
		WithRemedy("check %s %s", problem.Command("berth volume status"), v.GetName())
}
