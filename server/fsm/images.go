package fsm

import (
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (a *applier) registerImage(cmd *berthv1.ImageRegistered) error {
	image := cmd.GetImage()
	if image.GetName() == "" || image.GetDigest() == "" {
		return problem.New(problem.Invalid, "image", "the image has no name or no digest")
	}
	stored := a.Image(image.GetName() + "@" + image.GetDigest())
	a.PutImage(cloneWith(image, func(n *berthv1.Image) {
		n.CreateRevision = a.Revision()
		if stored != nil {
			n.CreateRevision = stored.GetCreateRevision()
		}
		n.ModifyRevision, n.ImportTime, n.Newest, n.Jobs = a.Revision(), a.timestamp, false, nil
	}))
	return nil
}

func (a *applier) deleteImage(cmd *berthv1.ImageDeleted) {
	for _, digest := range cmd.GetDigests() {
		a.DeleteImage(cmd.GetName(), digest)
	}
}
