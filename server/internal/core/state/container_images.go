package state

import (
	"cmp"
	"fmt"
	"iter"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// The tables of the container registry. Their content is in files, outside the state.
var (
	containerImagesByName   = newIndex(compareInRepository[*berthv1.ContainerImage])
	containerImagesByDigest = newIndex(compareByDigest[*berthv1.ContainerImage])
	imageBlobsByName        = newIndex(compareInRepository[*berthv1.ImageBlob])
	imageBlobsByDigest      = newIndex(compareByDigest[*berthv1.ImageBlob])

	containerImageSchema = &schema{
		table: TableContainerImages, topic: "container_image",
		snapshot: recordsOf("container_image", containerImagesByName.all, (*Tx).PutContainerImage),
	}
	imageBlobSchema = &schema{
		table: TableImageBlobs, topic: "image_blob",
		snapshot: recordsOf("image_blob", imageBlobsByName.all, (*Tx).PutImageBlob),
	}
)

type inRepository interface {
	GetNamespace() string
	GetRepository() string
	GetDigest() string
}

func compareInRepository[T inRepository](a, b T) int {
	return cmp.Or(cmp.Compare(a.GetNamespace(), b.GetNamespace()), cmp.Compare(a.GetRepository(), b.GetRepository()), cmp.Compare(a.GetDigest(), b.GetDigest()))
}

func compareByDigest[T inRepository](a, b T) int {
	return cmp.Or(cmp.Compare(a.GetDigest(), b.GetDigest()), compareInRepository(a, b))
}

func withinRepository[T inRepository](namespace, repository string) func(T) bool {
	return func(item T) bool {
		return (namespace == "" || item.GetNamespace() == namespace) && (repository == "" || item.GetRepository() == repository)
	}
}

// ContainerImages iterates over the manifests of a repository. An empty repository selects the whole
// namespace, and if both are empty, all namespaces.
func (t *tables) ContainerImages(namespace, repository string) iter.Seq[*berthv1.ContainerImage] {
	return from(containerImagesByName.in(t), &berthv1.ContainerImage{Namespace: namespace, Repository: repository},
		withinRepository[*berthv1.ContainerImage](namespace, repository))
}

// ContainerImage returns a manifest by its digest or else by its tag, or nil.
func (t *tables) ContainerImage(ref berthv1.StoreImage) *berthv1.ContainerImage {
	if ref.Digest != "" || ref.Namespace == "" || ref.Repository == "" {
		return containerImagesByName.in(t).Get(&berthv1.ContainerImage{Namespace: ref.Namespace, Repository: ref.Repository, Digest: ref.Digest})
	}
	for i := range t.ContainerImages(ref.Namespace, ref.Repository) {
		if slices.Contains(i.GetTags(), ref.Tag) {
			return i
		}
	}
	return nil
}

// ImageBlobs is like ContainerImages for layers and configs.
func (t *tables) ImageBlobs(namespace, repository string) iter.Seq[*berthv1.ImageBlob] {
	return from(imageBlobsByName.in(t), &berthv1.ImageBlob{Namespace: namespace, Repository: repository},
		withinRepository[*berthv1.ImageBlob](namespace, repository))
}

// ImageBlob returns a blob of a repository, or nil.
func (t *tables) ImageBlob(namespace, repository, digest string) *berthv1.ImageBlob {
	return imageBlobsByName.in(t).Get(&berthv1.ImageBlob{Namespace: namespace, Repository: repository, Digest: digest})
}

// HasContainerContent reports whether any repository has a manifest or a blob with the digest.
func (t *tables) HasContainerContent(digest string) bool {
	for i := range from(containerImagesByDigest.in(t), &berthv1.ContainerImage{Digest: digest}, nil) {
		if i.GetDigest() == digest {
			return true
		}
		break
	}
	for b := range from(imageBlobsByDigest.in(t), &berthv1.ImageBlob{Digest: digest}, nil) {
		return b.GetDigest() == digest
	}
	return false
}

// ContainerContents iterates over the digests and sizes of the manifests and blobs of a namespace, or
// of all namespaces if it is empty. It yields each digest once.
func (t *tables) ContainerContents(namespace string) iter.Seq2[string, uint64] {
	return func(yield func(string, uint64) bool) {
		once := yieldOnce(yield)
		for i := range t.ContainerImages(namespace, "") {
			if !once(i.GetDigest(), i.GetManifestSize()) {
				return
			}
		}
		for b := range t.ImageBlobs(namespace, "") {
			if !once(b.GetDigest(), b.GetSize()) {
				return
			}
		}
	}
}

// ImageContents is like ContainerContents for one image: its manifests, configs and layers.
func (t *tables) ImageContents(ref berthv1.StoreImage) iter.Seq2[string, uint64] {
	return func(yield func(string, uint64) bool) {
		once := yieldOnce(yield)
		for _, i := range t.ImageManifests(ref) {
			if !once(i.GetDigest(), i.GetManifestSize()) {
				return
			}
			for _, digest := range i.GetBlobs() {
				if !once(digest, t.ImageBlob(ref.Namespace, ref.Repository, digest).GetSize()) {
					return
				}
			}
		}
	}
}

func yieldOnce(yield func(string, uint64) bool) func(string, uint64) bool {
	seen := map[string]bool{}
	return func(digest string, size uint64) bool {
		if seen[digest] {
			return true
		}
		seen[digest] = true
		return yield(digest, size)
	}
}

// ImageManifests returns an image's manifest, followed by those that it lists directly or indirectly.
func (t *tables) ImageManifests(ref berthv1.StoreImage) []*berthv1.ContainerImage {
	root := t.ContainerImage(ref)
	if root == nil {
		return nil
	}
	all, seen := []*berthv1.ContainerImage{root}, map[string]bool{}
	for n := 0; n < len(all); n++ {
		for _, ref.Digest = range all[n].GetManifests() {
			if child := t.ContainerImage(ref); child != nil && !seen[ref.Digest] {
				all, seen[ref.Digest] = append(all, child), true
			}
		}
	}
	return all
}

// ImageUsers returns the retained job versions that name each digest of a repository, as "JOB vVERSION".
func (t *tables) ImageUsers(namespace, repository string) map[string][]string {
	users := map[string][]string{}
	for job := range t.Jobs(namespace, "") {
		for _, version := range t.JobVersions(namespace, job.GetName()) {
			for _, g := range version.GetGroups() {
				for _, task := range g.GetTasks() {
					if ref, ok := task.StoreImage(); ok && ref.Namespace == namespace && ref.Repository == repository {
						users[ref.Digest] = append(users[ref.Digest], fmt.Sprintf("%s v%d", job.GetName(), version.GetVersion()))
					}
				}
			}
		}
	}
	for digest, names := range users {
		users[digest] = slices.Compact(names)
	}
	return users
}

// PutContainerImage stores a manifest's record.
func (tx *Tx) PutContainerImage(i *berthv1.ContainerImage) {
	before, replaced := containerImagesByName.in(tx.tables).Set(i)
	containerImagesByDigest.put(tx, i)
	tx.recordChange(change{table: TableContainerImages, namespace: i.GetNamespace(), key: i.GetRepository(), after: i, before: orNil(before, replaced)})
}

// DeleteContainerImage deletes a manifest's record.
func (tx *Tx) DeleteContainerImage(i *berthv1.ContainerImage) {
	if before, ok := containerImagesByName.in(tx.tables).Delete(i); ok {
		containerImagesByDigest.in(tx.tables).Delete(i)
		tx.recordChange(change{table: TableContainerImages, namespace: i.GetNamespace(), key: i.GetRepository(), before: before})
	}
}

// PutImageBlob stores a blob's record.
func (tx *Tx) PutImageBlob(b *berthv1.ImageBlob) {
	before, replaced := imageBlobsByName.in(tx.tables).Set(b)
	imageBlobsByDigest.put(tx, b)
	tx.recordChange(change{table: TableImageBlobs, namespace: b.GetNamespace(), key: b.GetRepository(), after: b, before: orNil(before, replaced)})
}

// DeleteImageBlob deletes a blob's record.
func (tx *Tx) DeleteImageBlob(b *berthv1.ImageBlob) {
	if before, ok := imageBlobsByName.in(tx.tables).Delete(b); ok {
		imageBlobsByDigest.in(tx.tables).Delete(b)
		tx.recordChange(change{table: TableImageBlobs, namespace: b.GetNamespace(), key: b.GetRepository(), before: before})
	}
}
