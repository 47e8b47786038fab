package storage

import (
	"context"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/storage/volumes"
)

func (s volumeService) RenameVolume(ctx context.Context, q *berthv1.RenameVolumeRequest) (*berthv1.RenameVolumeResponse, error) {
	view, namespace := s.a.Store.View(), rpc.NamespaceOf(q)
	if err := volumes.CheckName("new_name", q.GetNewName()); err != nil {
		return nil, err
	}
	v, err := findVolume(view, namespace, q.GetName(), q.GetNode())
	switch {
	case err != nil:
		return nil, err
	case v.GetType() == berthv1.VolumeHost:
		return nil, problem.New(problem.Invalid, "name", "%q is a host volume", v.GetName()).
			WithRemedy("change host_volumes in the configuration of node %s", v.GetNodeName())
	case v.GetState().GetDeleteTime() != nil:
		return nil, problem.New(problem.NotFound, "name", "volume %.80q is in the recycle bin", q.GetName()).WithRemedy("restore it under the new name")
	case v.GetState().GetVm() != "":
		return nil, errVMDisk(v)
	case q.GetNewName() == v.GetName():
		return nil, problem.New(problem.Invalid, "new_name", "volume %q already has that name", v.GetName())
	}
	r := &berthv1.RenameVolumeResponse{}
	if v.GetStatus() != berthv1.Volume_conflict { // jobs use its namesake
		if r.Warnings, err = volumes.CheckReferences(view, namespace, v.GetName()); err != nil {
			return nil, err
		}
	}
	if v.GetSpec() != nil {
		r.Volume, err = s.describe(s.a.Volumes.Rename(ctx, v, q.GetNewName()))
	} else if err = s.renameDirectory(ctx, v, q.GetNewName()); err == nil {
		r.Volume, err = findVolume(s.a.Store.View(), namespace, q.GetNewName(), v.GetNodeId())
	}
	if err != nil {
		return nil, err
	}
	return r, nil
}

// renameDirectory reserves the new name, has the agent rename the directory, and drops the old record. No
// step can delete data: after an interruption, the node's report shows which name the directory has.
func (s volumeService) renameDirectory(ctx context.Context, v *berthv1.Volume, name string) error {
	switch status := v.GetStatus(); {
	case status != berthv1.Volume_ready && status != berthv1.Volume_conflict:
		return problem.New(problem.Conflict, "name", "volume %q is %s", v.GetName(), status).WithRemedy("see %s %s", problem.Command("berth volume status"), v.GetName())
	case v.GetUnowned():
		return problem.New(problem.Conflict, "name", "volume %q may belong to a deleted namespace", v.GetName()).WithRemedy("see %s %s", problem.Command("berth volume status"), v.GetName())
	case len(v.GetClaims()) > 0:
		return problem.New(problem.Conflict, "name", "volume %q is in use by %s", v.GetName(), v.GetClaims()[0].GetAllocName()).WithRemedy("wait until it has exited")
	}
	next := &berthv1.Volume{Namespace: v.GetNamespace(), Name: name, NodeId: v.GetNodeId(), NodeName: v.GetNodeName()}
	unlock, _ := s.a.volumeLocks.tryLock(idOfVolume(next))
	if unlock != nil {
		defer unlock()
	}
	if unlock == nil || s.a.Store.View().Volume(next.GetNamespace(), name, next.GetNodeId()) != nil {
		return problem.New(problem.Exists, "new_name", "volume %q already exists", name).WithRemedy("choose another name")
	}
	if err := s.record(ctx, next, berthv1.VolumeChanged_create, &berthv1.VolumeIntent{Owner: v.GetOwner(), Mode: v.GetMode()}); err != nil {
		return err
	}
	rename := &berthv1.RenameVolumeRequest{Namespace: v.GetNamespace(), Name: v.GetName(), NewName: name}
	_, err := s.send(ctx, v.GetNodeId(), &berthv1.StreamOrder{Order: &berthv1.StreamOrder_RenameVolume{RenameVolume: rename}})
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), volumeReportTimeout)
	defer cancel()
	if err != nil {
		_ = s.record(ctx, next, berthv1.VolumeChanged_abort, nil) // if this fails, the new name gets an empty directory
		return err
	}
	if err := s.awaitReport(ctx, next); err != nil || s.a.Store.View().Volume(v.GetNamespace(), v.GetName(), v.GetNodeId()) == nil {
		return err
	}
	return s.record(ctx, v, berthv1.VolumeChanged_delete, nil) // without an intent, no agent is notified
}
