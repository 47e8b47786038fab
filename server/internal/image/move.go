package image

import (
	"context"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/image/imagequota"
)

// MoveImage adds the images at the destination before it deletes them at the source, so jobs can always
// resolve them. Repeating an interrupted move completes it.
func (s imageService) MoveImage(ctx context.Context, q *berthv1.MoveImageRequest) (*berthv1.Image, error) {
	view, from, to := s.a.Store.View(), "", rpc.NamespaceOf(q)
	u := &Upload{a: s.a}
	if err := u.setNamespace(ctx, view, to); err != nil {
		return nil, err
	}
	if q.GetShared() {
		from, to, u.namespace = to, "", nil
	}
	moved := withExtraDisks(view, from, q.GetName())
	if len(moved) == 0 {
		return nil, errNoImage(q.GetName())
	}
	for _, i := range moved {
		if of := slices.DeleteFunc(diskOf(view, i), func(name string) bool { return name == q.GetName() }); len(of) > 0 {
			return nil, errIsDisk(i, of, "move")
		}
		others := slices.DeleteFunc(append(jobsOf(view, i), deletedVMsOf(view, i)...), func(job string) bool { return to == "" || strings.HasPrefix(job, to+"/") })
		if len(others) > 0 {
			return nil, problem.New(problem.Conflict, "name", "image %s is in use by jobs or deleted VMs of other namespaces: %s", i.Ref(), strings.Join(rpc.HideNames(rpc.PermissionsOf(ctx), others...), ", ")).
				WithRemedy("stop those jobs first, and remove those VMs from the recycle bin")
		}
	}
	// One registration per version, oldest first, keeps the versions in order.
	for _, i := range moved {
		if err := s.a.register(ctx, u.registration([]*berthv1.Image{proto.CloneOf(i)})); err != nil {
			return nil, err
		}
	}
	for _, i := range moved {
		if err := s.a.deleteImages(ctx, &berthv1.ImageDeleted{Namespace: from, Name: i.GetName(), Digests: []string{i.GetDigest()}}); err != nil {
			return nil, err
		}
	}
	return findImage(s.a.Store.View(), to, q.GetName())
}

// withExtraDisks returns the versions of an image, oldest first, each after its OVA's other disks.
func withExtraDisks(view *state.View, namespace, name string) (all []*berthv1.Image) {
	for _, version := range slices.Backward(slices.Collect(view.ImageVersions(namespace, name))) {
		for _, d := range version.GetExtraDisks() {
			if disk := view.ImageIn(namespace, d.GetImage()); disk != nil {
				all = append(all, disk)
			}
		}
		all = append(all, version)
	}
	return all
}

// SharedClones returns the names of the shared images that hold the disks of cloned VMs.
func SharedClones(view *state.View) (names []string) {
	for i := range view.ImagesIn("") {
		if imagequota.IsClone(i) {
			names = append(names, i.GetName())
		}
	}
	return slices.Compact(names)
}
