package storage

import (
	"cmp"
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/security/acl"
	"github.com/berthd/berth/server/internal/storage/volumerules"
	"github.com/berthd/berth/server/internal/storage/volumes"
)

func (s volumeService) CreateVolume(ctx context.Context, q *berthv1.CreateVolumeRequest) (*berthv1.Volume, error) {
	view, namespace := s.a.Store.View(), rpc.NamespaceOf(q)
	if err := volumes.CheckName("name", q.GetName()); err != nil {
		return nil, err
	}
	if _, err := rpc.FindNamespace(view, namespace); err != nil {
		return nil, err
	}
	spec := proto.CloneOf(cmp.Or(q.GetSpec(), &berthv1.VolumeSpec{}))
	spec.Owner, spec.Mode = cmp.Or(spec.GetOwner(), q.GetOwner()), cmp.Or(spec.GetMode(), q.GetMode())
	node, err := optionalNode(view, q.GetNode())
	if err != nil {
		return nil, err
	}
	if err = checkVolumeCount(ctx, view, namespace); err == nil && !q.GetDryRun() {
		err = s.a.LimitShare(ctx, namespace)
	}
	if err != nil {
		return nil, err
	}
	if q.GetAdopt() != "" {
		return s.describe(s.a.Volumes.Adopt(ctx, namespace, q.GetName(), q.GetAdopt(), spec, node, q.GetDryRun()))
	}
	if spec.GetRestore() != "" {
		spec, err = s.a.Volumes.RestoreSpec(ctx, namespace, spec, volumes.RestoreOptions{
			AllSettings: q.GetRestoreSettings(), Decrypt: q.GetDecrypt(), OnNode: node != nil, Admin: rpc.PermissionsOf(ctx).ManagesAllData(),
		})
	}
	if current := volumerules.Find(view, namespace, q.GetName()); err == nil && spec.GetRestore() != "" && volumerules.InstanceOf(current) != nil {
		return s.describe(s.a.Volumes.UnpackForInstance(ctx, current, spec, node, q.GetDryRun()))
	}
	if err == nil && volumes.WantsDirectory(spec) {
		if err = checkUnsizedVolume(ctx, view, namespace); err != nil && spec.GetRestore() != "" {
			err = problem.From(err).WithRemedy("to restore the disks of a job, run the job first; otherwise %s", problem.From(err).Advice())
		}
	}
	if err != nil {
		return nil, err
	}
	return s.describe(s.a.Volumes.Create(ctx, namespace, q.GetName(), spec, node, q.GetDryRun()))
}

func (s volumeService) DeleteVolume(ctx context.Context, q *berthv1.DeleteVolumeRequest) (*berthv1.DeleteVolumeResponse, error) {
	v, err := findVolume(s.a.Store.View(), rpc.NamespaceOf(q), q.GetName(), q.GetNode())
	r := &berthv1.DeleteVolumeResponse{}
	switch {
	case err != nil:
		return nil, err
	case checkUnowned(v) != nil:
		return nil, checkUnowned(v)
	case v.GetType() == berthv1.VolumeHost:
		return nil, problem.New(problem.Invalid, "name", "%q is a host volume, which Berth never deletes", v.GetName()).
			WithRemedy("remove it from host_volumes in the configuration of node %s", v.GetNodeName())
	case v.GetUnowned() && !rpc.PermissionsOf(ctx).Allows(acl.Storage, rpc.AnyNamespace):
		return nil, problem.New(problem.Denied, "name", "volume %q may belong to a deleted namespace of this name", v.GetName()).WithRemedy("ask an operator")
	case v.GetSpec() == nil:
		r.DataKept, err = s.a.Volumes.DeleteUnadopted(ctx, v, q.GetForce())
	default:
		r.DataKept, err = s.a.Volumes.Delete(ctx, v, q.GetPurge(), q.GetForce())
	}
	return r, err
}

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
	case v.GetSpec() == nil:
		return nil, volumerules.NotAdopted(view, v)
	case v.GetState().GetDeleteTime() != nil:
		return nil, problem.New(problem.NotFound, "name", "volume %.80q is in the recycle bin", q.GetName()).WithRemedy("restore it under the new name")
	case checkUnowned(v) != nil:
		return nil, checkUnowned(v)
	case q.GetNewName() == v.GetName():
		return nil, problem.New(problem.Invalid, "new_name", "volume %q already has that name", v.GetName())
	}
	r := &berthv1.RenameVolumeResponse{}
	if r.Warnings, err = volumes.CheckReferences(view, namespace, v.GetName()); err != nil {
		return nil, err
	}
	if r.Volume, err = s.describe(s.a.Volumes.Rename(ctx, v, q.GetNewName())); err != nil {
		return nil, err
	}
	return r, nil
}
