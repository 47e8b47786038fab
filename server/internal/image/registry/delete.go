package registry

import (
	"cmp"
	"context"
	"slices"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/state"
)

// removalBatch is the number of digests in one log entry.
const removalBatch = 500

// contents is one repository at one revision.
type contents struct {
	view   *state.View
	repo   berthv1.StoreImage
	images []*berthv1.ContainerImage // newest first, so an index precedes its manifests
	users  map[string][]string       // job versions by digest
}

func load(view *state.View, repo berthv1.StoreImage) contents {
	images := slices.Collect(view.ContainerImages(repo.Namespace, repo.Repository))
	slices.SortFunc(images, func(a, b *berthv1.ContainerImage) int {
		return cmp.Compare(b.GetCreateRevision(), a.GetCreateRevision())
	})
	return contents{view: view, repo: repo, images: images, users: view.ImageUsers(repo.Namespace, repo.Repository)}
}

// isNamed reports whether an image has a tag of its own, as opposed to a tag such as cosign's that
// only attaches it to another image.
func isNamed(i *berthv1.ContainerImage) bool {
	return slices.ContainsFunc(i.GetTags(), func(tag string) bool { return (&berthv1.ContainerImage{Tags: []string{tag}}).Describes() == "" })
}

// reachable returns the roots with the manifests that they list and the artifacts that describe them.
func (c contents) reachable(isRoot func(*berthv1.ContainerImage) bool) map[string]bool {
	var queue []string
	next := map[string][]string{}
	for _, i := range c.images {
		next[i.GetDigest()] = append(next[i.GetDigest()], i.GetManifests()...)
		next[i.Describes()] = append(next[i.Describes()], i.GetDigest())
		if isRoot(i) {
			queue = append(queue, i.GetDigest())
		}
	}
	found := map[string]bool{}
	for ; len(queue) > 0; queue = queue[1:] {
		if !found[queue[0]] {
			found[queue[0]], queue = true, append(queue, next[queue[0]]...)
		}
	}
	return found
}

// withDependents returns the targets, and those of their manifests and artifacts that no other image,
// tag or job needs. With spare, it omits the targets that another image needs.
func (c contents) withDependents(targets map[string]bool, spare bool) (doomed []*berthv1.ContainerImage) {
	candidates := c.reachable(func(i *berthv1.ContainerImage) bool { return targets[i.GetDigest()] })
	kept := c.reachable(func(i *berthv1.ContainerImage) bool {
		digest := i.GetDigest()
		return !targets[digest] && (!candidates[digest] || isNamed(i) || len(c.users[digest]) > 0)
	})
	for _, i := range c.images {
		if digest := i.GetDigest(); candidates[digest] && !kept[digest] || targets[digest] && !spare {
			doomed = append(doomed, i)
		}
	}
	return doomed
}

// removal returns the deletion of manifests, and of the blobs that only they list. It includes the
// blobs that no manifest lists if unlisted returns true.
func (c contents) removal(doomed []*berthv1.ContainerImage, unlisted func(*berthv1.ImageBlob) bool) *berthv1.RegistryRemoval {
	r := &berthv1.RegistryRemoval{}
	gone, needed := map[string]bool{}, map[string]bool{} // needed has an entry for every listed blob
	for _, i := range doomed {
		r.Manifests, gone[i.GetDigest()] = append(r.Manifests, i.GetDigest()), true
	}
	for _, i := range c.images {
		for _, digest := range i.GetBlobs() {
			needed[digest] = needed[digest] || !gone[i.GetDigest()]
		}
	}
	for b := range c.view.ImageBlobs(c.repo.Namespace, c.repo.Repository) {
		if keep, listed := needed[b.GetDigest()]; listed && !keep || !listed && unlisted(b) {
			r.Blobs = append(r.Blobs, b.GetDigest())
		}
	}
	return r
}

// Delete deletes a tag, an image or, if ref has neither tag nor digest, a repository. With only, it
// deletes nothing but the named tag or manifest.
func (r *Registry) Delete(ctx context.Context, ref berthv1.StoreImage, only bool) (*berthv1.DeleteContainerImageResponse, error) {
	if err := CheckName(ref); err != nil {
		return nil, err
	}
	c := load(r.Store.View(), ref)
	removal, err := c.plan(ref, only)
	if err != nil {
		return nil, err
	}
	resp := &berthv1.DeleteContainerImageResponse{Tags: slices.Clone(removal.GetTags()), Digests: removal.GetManifests()}
	for _, ref.Digest = range removal.GetManifests() {
		if users := c.users[ref.Digest]; len(users) > 0 { // the FSM would notice only after the earlier batches
			return nil, fsm.ErrImageNeeded(ref.Repository, ref.Digest, users)
		}
		resp.Tags = append(resp.Tags, c.view.ContainerImage(ref).GetTags()...)
	}
	if err := r.remove(ctx, c, removal); err != nil {
		return nil, err
	}
	before, _ := Usage(c.view, ref.Namespace)
	after, _ := Usage(r.Store.View(), ref.Namespace)
	resp.FreedBytes = before - min(before, after)
	return resp, nil
}

func (c contents) plan(ref berthv1.StoreImage, only bool) (*berthv1.RegistryRemoval, error) {
	if ref.Tag == "" && ref.Digest == "" && !only {
		all := c.removal(c.images, func(*berthv1.ImageBlob) bool { return true })
		if len(all.GetManifests())+len(all.GetBlobs()) == 0 {
			return nil, problem.New(problem.NotFound, "repository", "repository %s not found", ref)
		}
		return all, nil
	}
	image, err := Find(c.view, ref)
	if err != nil {
		return nil, err
	}
	listed := slices.ContainsFunc(c.images, func(i *berthv1.ContainerImage) bool { return slices.Contains(i.GetManifests(), image.GetDigest()) })
	if tags := image.GetTags(); ref.Tag != "" && len(tags) > 0 { // the digest only confirms the tag
		if !slices.Contains(tags, ref.Tag) {
			return nil, problem.New(problem.Conflict, "name", "image %s does not have the tag %q, but has others, such as %q", image.GetDigest(), ref.Tag, tags[0]).
				WithRemedy("omit the tag to delete the image with all its tags, or omit the digest to delete the tag")
		}
		ref.Digest = ""
	}
	switch {
	case ref.Digest == "" && (only || listed || len(image.GetTags()) > 1):
		return &berthv1.RegistryRemoval{Tags: []string{cmp.Or(ref.Tag, "latest")}}, nil
	case only || listed: // the FSM refuses a listed manifest
		return &berthv1.RegistryRemoval{Manifests: []string{image.GetDigest()}}, nil
	}
	return c.removal(c.withDependents(map[string]bool{image.GetDigest(): true}, false), func(*berthv1.ImageBlob) bool { return false }), nil
}

// DeleteBlob deletes a blob that no manifest lists.
func (r *Registry) DeleteBlob(ctx context.Context, ref berthv1.StoreImage) (*berthv1.ImageBlob, error) {
	view := r.Store.View()
	blob, err := findBlob(view, ref)
	if err != nil {
		return nil, err
	}
	return blob, r.remove(ctx, contents{view: view, repo: ref}, &berthv1.RegistryRemoval{Blobs: []string{ref.Digest}})
}

// remove commits a removal in batches. Manifests go first, so that every batch leaves whole images.
func (r *Registry) remove(ctx context.Context, c contents, all *berthv1.RegistryRemoval) error {
	tags, manifests, blobs := all.GetTags(), all.GetManifests(), all.GetBlobs()
	for len(tags)+len(manifests)+len(blobs) > 0 {
		m := min(len(manifests), removalBatch)
		b := min(len(blobs), removalBatch-m)
		batch := &berthv1.RegistryRemoval{Tags: tags, Manifests: manifests[:m], Blobs: blobs[:b], Revision: c.view.Revision()}
		if err := r.change(ctx, c.repo, &berthv1.RegistryChanged{Change: &berthv1.RegistryChanged_Removed{Removed: batch}}); err != nil {
			return err
		}
		tags, manifests, blobs = nil, manifests[m:], blobs[b:]
	}
	return nil
}
