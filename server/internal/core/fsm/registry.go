package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/image/imagequota"
)

// The entries of the container registry keep two invariants: a repository contains everything that
// its manifests list, and every image that a retained job version names.

func (a *applier) changeRegistry(cmd *berthv1.RegistryChanged) error {
	if a.Namespace(cmd.GetNamespace()) == nil {
		return problem.New(problem.NotFound, "namespace", "namespace %q not found", cmd.GetNamespace())
	}
	repo := berthv1.StoreImage{Namespace: cmd.GetNamespace(), Repository: cmd.GetRepository()}
	switch {
	case repo.Repository == "":
	case cmd.GetBlobAdded().GetDigest() != "":
		a.addBlob(repo, cmd.GetBlobAdded())
		return nil
	case cmd.GetImageAdded().GetDigest() != "":
		return a.addContainerImage(repo, cmd.GetImageAdded())
	case cmd.GetRemoved() != nil:
		return a.removeFromRepository(repo, cmd.GetRemoved())
	}
	return problem.New(problem.Invalid, "repository", "the entry has no repository or no change")
}

func (a *applier) addBlob(repo berthv1.StoreImage, blob *berthv1.ImageBlob) {
	stored := a.ImageBlob(repo.Namespace, repo.Repository, blob.GetDigest())
	a.PutImageBlob(&berthv1.ImageBlob{
		Namespace: repo.Namespace, Repository: repo.Repository, Digest: blob.GetDigest(), Size: blob.GetSize(), PushTime: a.timestamp,
		CreateRevision: cmp.Or(stored.GetCreateRevision(), a.Revision()), ModifyRevision: a.Revision(),
	})
}

func (a *applier) manifestIn(repo berthv1.StoreImage, digest string) *berthv1.ContainerImage {
	repo.Digest = digest
	return a.ContainerImage(repo)
}

func (a *applier) addContainerImage(repo berthv1.StoreImage, image *berthv1.ContainerImage) error {
	missing := slices.Concat(
		slices.DeleteFunc(slices.Clone(image.GetBlobs()), func(d string) bool { return a.ImageBlob(repo.Namespace, repo.Repository, d) != nil }),
		slices.DeleteFunc(slices.Clone(image.GetManifests()), func(d string) bool { return a.manifestIn(repo, d) != nil }))
	if len(missing) > 0 {
		return problem.New(problem.Conflict, "manifest", "%s was deleted during the push", missing[0]).WithRemedy("push the image again")
	}
	a.untag(repo, image.GetTags())
	stored := a.manifestIn(repo, image.GetDigest())
	a.PutContainerImage(cloneWith(image, func(i *berthv1.ContainerImage) {
		i.Namespace, i.Repository, i.PushTime, i.UntagTime, i.NeededBy = repo.Namespace, repo.Repository, a.timestamp, nil, nil
		i.Tags = slices.Compact(slices.Sorted(slices.Values(slices.Concat(stored.GetTags(), i.GetTags()))))
		i.CreateRevision, i.ModifyRevision = cmp.Or(stored.GetCreateRevision(), a.Revision()), a.Revision()
	}))
	return nil
}

func (a *applier) untag(repo berthv1.StoreImage, tags []string) {
	for _, repo.Tag = range tags {
		if stored := a.ContainerImage(repo); stored != nil {
			a.PutContainerImage(cloneWith(stored, func(i *berthv1.ContainerImage) {
				i.Tags, i.ModifyRevision = slices.DeleteFunc(i.Tags, func(tag string) bool { return tag == repo.Tag }), a.Revision()
				if len(i.Tags) == 0 {
					i.UntagTime = a.timestamp
				}
			}))
		}
	}
}

func (a *applier) removeFromRepository(repo berthv1.StoreImage, r *berthv1.RegistryRemoval) error {
	if err := a.checkRemoval(repo, r); err != nil {
		return err
	}
	for _, digest := range r.GetManifests() {
		a.DeleteContainerImage(&berthv1.ContainerImage{Namespace: repo.Namespace, Repository: repo.Repository, Digest: digest})
	}
	for _, digest := range r.GetBlobs() {
		a.DeleteImageBlob(&berthv1.ImageBlob{Namespace: repo.Namespace, Repository: repo.Repository, Digest: digest})
	}
	a.untag(repo, r.GetTags())
	return nil
}

func (a *applier) checkRemoval(repo berthv1.StoreImage, r *berthv1.RegistryRemoval) error {
	changed := problem.New(problem.Conflict, "name", "repository %q changed during the deletion", repo.Repository).WithRemedy("try again")
	manifests, blobs := map[string]bool{}, map[string]bool{}
	users := a.ImageUsers(repo.Namespace, repo.Repository)
	for _, digest := range r.GetManifests() {
		if manifests[digest] = true; len(users[digest]) > 0 {
			return ErrImageNeeded(repo.Repository, digest, users[digest])
		}
	}
	for _, digest := range r.GetBlobs() {
		if blobs[digest] = true; a.ImageBlob(repo.Namespace, repo.Repository, digest).GetModifyRevision() > r.GetRevision() {
			return changed
		}
	}
	for i := range a.ContainerImages(repo.Namespace, repo.Repository) {
		affected := manifests[i.GetDigest()] || slices.ContainsFunc(r.GetTags(), func(tag string) bool { return slices.Contains(i.GetTags(), tag) })
		if affected && i.GetModifyRevision() > r.GetRevision() {
			return changed
		}
		if manifests[i.GetDigest()] {
			continue
		}
		if listed := cmp.Or(firstIn(i.GetManifests(), manifests), firstIn(i.GetBlobs(), blobs)); listed != "" {
			return problem.New(problem.Conflict, "name", "%s is a part of image %s@%s", listed, repo.Repository, i.GetDigest()).WithRemedy("delete that image first")
		}
	}
	return nil
}

func firstIn(digests []string, set map[string]bool) string {
	for _, digest := range digests {
		if set[digest] {
			return digest
		}
	}
	return ""
}

// ErrImageNeeded returns the error for deleting a container image that job versions name.
func ErrImageNeeded(repository, digest string, users []string) error {
	names := strings.Join(users[:min(len(users), 5)], ", ")
	if len(users) > 5 {
		names += fmt.Sprintf(" and %d more", len(users)-5)
	}
	return problem.New(problem.Conflict, "name", "image %s@%s is needed by job %s", repository, digest, names).
		WithRemedy("a job can be reverted to any version in its history; remove the job with %s -purge", problem.Command("berth job stop"))
}

// checkStoreImages refuses a job version whose image was deleted after admission.
func (a *applier) checkStoreImages(job *berthv1.Job) error {
	for _, g := range job.GetGroups() {
		for _, t := range g.GetTasks() {
			// Before feature level 3, the name was that of an ordinary registry.
			if ref, ok := t.StoreImage(); ok && ref.Digest != "" && a.FeatureLevel() >= 3 && a.ContainerImage(ref) == nil {
				return problem.New(problem.NotFound, "image", "image %s not found", ref).WithRemedy("push the image again")
			}
		}
	}
	return nil
}

// checkNoImages refuses to delete a namespace that has images.
func (a *applier) checkNoImages(namespace string) error {
	for i := range a.ImagesIn(namespace) {
		if imagequota.IsClone(i) {
			continue // deleteLeftovers deletes it
		}
		return problem.New(problem.Conflict, "namespace "+namespace, "the namespace still has VM images, including %q", i.GetName()).
			WithRemedy("run berth image delete -namespace %s %s", namespace, i.GetName())
	}
	for i := range a.ContainerImages(namespace, "") {
		return problem.New(problem.Conflict, "namespace "+namespace, "the namespace still has container images, including %q", i.GetRepository()).
			WithRemedy("run berth image delete %s", berthv1.StoreImage{Namespace: namespace, Repository: i.GetRepository()})
	}
	return nil
}

// deleteLeftoverBlobs deletes the blobs of unfinished pushes along with their namespace.
func (a *applier) deleteLeftoverBlobs(namespace string) {
	for _, b := range slices.Collect(a.ImageBlobs(namespace, "")) {
		a.DeleteImageBlob(b)
	}
}
