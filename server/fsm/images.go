package fsm

import (
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (a *applier) imageRegistered(cmd *berthv1.ImageRegistered) error {
	i := cmd.GetImage()
	if i.GetName() == "" || i.GetDigest() == "" {
		return problem.New(problem.Invalid, "image", "the image has no name or no digest")
	}
	stored := a.Image(i.GetName() + "@" + i.GetDigest())
	a.PutImage(cloneWith(i, func(n *berthv1.Image) {
		n.CreateRevision = a.Revision()
		if stored != nil {
			n.CreateRevision = stored.GetCreateRevision()
		}
		n.ModifyRevision, n.ImportTime, n.Newest, n.Jobs = a.Revision(), a.timestamp, false, nil
	}))
	return nil
}

func (a *applier) imageDeleted(cmd *berthv1.ImageDeleted) {
	for _, digest := range cmd.GetDigests() {
		a.DeleteImage(cmd.GetName(), digest)
	}
}
