package state

import (
	"cmp"
	"iter"
	"strings"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

var (
	imagesByName = newIndex(compareImages)

	// The changes of an image that is not shared also have a namespace.
	imageSchema = &schema{
		table: TableImages, topic: "image", scope: ScopeCluster,
		revised:  revisedItem((*tables).Image),
		snapshot: recordsOf("image", imagesByName.all, (*Tx).PutImage),
	}
)

// compareImages orders images by namespace and name, then newest first.
func compareImages(a, b *berthv1.Image) int {
	return cmp.Or(cmp.Compare(a.GetNamespace(), b.GetNamespace()), cmp.Compare(a.GetName(), b.GetName()),
		cmp.Compare(b.GetModifyRevision(), a.GetModifyRevision()), cmp.Compare(a.GetDigest(), b.GetDigest()))
}

// newestRevision exceeds every revision, so it sorts before the newest image of a name.
const newestRevision = ^uint64(0)

// Images iterates over the shared images by name, from start, and newest first within a name. The
// images of all namespaces follow.
func (t *tables) Images(start string) iter.Seq[*berthv1.Image] { return t.ImagesFrom("", start) }

// ImagesFrom is like Images, starting at a name in a namespace.
func (t *tables) ImagesFrom(namespace, start string) iter.Seq[*berthv1.Image] {
	return from(imagesByName.in(t), &berthv1.Image{Namespace: namespace, Name: start, ModifyRevision: newestRevision}, nil)
}

// ImagesIn iterates over the images of a namespace, or over the shared images if it is empty.
func (t *tables) ImagesIn(namespace string) iter.Seq[*berthv1.Image] {
	return from(imagesByName.in(t), &berthv1.Image{Namespace: namespace, ModifyRevision: newestRevision}, func(i *berthv1.Image) bool {
		return i.GetNamespace() == namespace
	})
}

// ImageVersions iterates over the images with a name, newest first. namespace is empty for shared images.
func (t *tables) ImageVersions(namespace, name string) iter.Seq[*berthv1.Image] {
	return from(imagesByName.in(t), &berthv1.Image{Namespace: namespace, Name: name, ModifyRevision: newestRevision}, func(i *berthv1.Image) bool {
		return i.GetNamespace() == namespace && i.GetName() == name
	})
}

// Image resolves "name" or "name@sha256:..." among the shared images, returning nil if there is no match.
func (t *tables) Image(ref string) *berthv1.Image { return t.ImageIn("", ref) }

// ImageIn is like Image among the images of a namespace, which is empty for shared images.
func (t *tables) ImageIn(namespace, ref string) *berthv1.Image {
	name, digest, pinned := strings.Cut(ref, "@")
	for i := range t.ImageVersions(namespace, name) {
		if !pinned || i.GetDigest() == digest {
			return i
		}
	}
	return nil
}

// ResolveImage returns the image that a reference means in a namespace: the namespace's own, or else
// a shared one, or nil.
func (t *tables) ResolveImage(namespace, ref string) *berthv1.Image {
	if i := t.ImageIn(namespace, ref); i != nil {
		return i
	}
	return t.Image(ref)
}

// HasImageContent reports whether any VM image has the digest.
func (t *tables) HasImageContent(digest string) bool { return hasDigest(t.Images(""), digest) }

// IsForeignImage reports whether VM images have the digest, and all of them belong to other namespaces.
func (t *tables) IsForeignImage(namespace, digest string) bool {
	return !hasDigest(t.ImagesIn(""), digest) && !hasDigest(t.ImagesIn(namespace), digest) && t.HasImageContent(digest)
}

func hasDigest(images iter.Seq[*berthv1.Image], digest string) bool {
	for i := range images {
		if i.GetDigest() == digest {
			return true
		}
	}
	return false
}

// ImageBytes returns the size of the distinct files of a namespace's VM images.
func (t *tables) ImageBytes(namespace string) (sum uint64) {
	seen := map[string]bool{}
	for i := range t.ImagesIn(namespace) {
		if !seen[i.GetDigest()] {
			seen[i.GetDigest()] = true
			sum += i.GetSize()
		}
	}
	return sum
}

// PutImage stores an image, replacing one with the same namespace, name and digest.
func (tx *Tx) PutImage(i *berthv1.Image) {
	before := tx.ImageIn(i.GetNamespace(), i.Ref())
	if before != nil {
		imagesByName.in(tx.tables).Delete(before)
	}
	imagesByName.in(tx.tables).Set(i)
	tx.recordChange(change{table: TableImages, namespace: i.GetNamespace(), key: i.GetName(), after: i, before: orNil(before, before != nil)})
}

// DeleteImage deletes a shared image.
func (tx *Tx) DeleteImage(name, digest string) { tx.DeleteImageIn("", name, digest) }

// DeleteImageIn deletes an image of a namespace, which is empty for a shared image.
func (tx *Tx) DeleteImageIn(namespace, name, digest string) {
	if before := tx.ImageIn(namespace, name+"@"+digest); before != nil {
		imagesByName.in(tx.tables).Delete(before)
		tx.recordChange(change{table: TableImages, namespace: namespace, key: name, before: before})
	}
}
