package fsm

import (
	"slices"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/image/imagequota"
)

func (a *applier) registerImage(cmd *berthv1.ImageRegistered) error {
	images := append(slices.Clone(cmd.GetOthers()), cmd.GetImage())
	namespace := cmd.GetImage().GetNamespace()
	for _, image := range images {
		if image.GetName() == "" || image.GetDigest() == "" {
			return problem.New(problem.Invalid, "image", "the image has no name or no digest")
		}
		if image.GetNamespace() != namespace {
			return problem.New(problem.Invalid, "image", "the images belong to different namespaces")
		}
		if err := imagequota.CheckFree(a.ResolveImage(namespace, image.GetName())); err != nil && cmd.GetCreateOnly() {
			return err
		}
	}
	if err := imagequota.Check(a, cmd); err != nil {
		return err
	}
	for _, image := range images {
		stored := a.ImageIn(namespace, image.Ref())
		a.PutImage(cloneWith(image, func(n *berthv1.Image) {
			n.CreateRevision = a.Revision()
			if stored != nil {
				n.CreateRevision = stored.GetCreateRevision()
				if stored.GetExpireTime() == nil {
					n.ExpireTime = nil
				}
			}
			n.ModifyRevision, n.ImportTime, n.Newest, n.Jobs = a.Revision(), a.timestamp, false, nil
		}))
	}
	return nil
}

func (a *applier) deleteImage(cmd *berthv1.ImageDeleted) {
	for _, digest := range cmd.GetDigests() {
		if cmd.GetExpired() && a.ImageIn(cmd.GetNamespace(), cmd.GetName()+"@"+digest).GetExpireTime() == nil {
			continue // a job has used the image since the leader decided
		}
		a.DeleteImageIn(cmd.GetNamespace(), cmd.GetName(), digest)
	}
}

// keepImages cancels the expiry of the images that a job version names.
func (a *applier) keepImages(job *berthv1.Job) {
	for _, g := range job.GetGroups() {
		for _, t := range g.GetTasks() {
			for _, ref := range t.ImageRefs() {
				if image := a.ImageIn(job.GetNamespace(), ref.Value.GetStringValue()); image.GetExpireTime() != nil {
					a.PutImage(cloneWith(image, func(n *berthv1.Image) { n.ExpireTime, n.ModifyRevision = nil, a.Revision() }))
				}
			}
		}
	}
}
