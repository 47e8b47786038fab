package state

import (
	"cmp"
	"iter"
	"strings"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

var (
	imagesByName = newIndex(compareImages)

	imageSchema = &schema{
		table: TableImages, topic: "image", scope: ScopeCluster,
		revised:  revisedItem((*tables).Image),
		snapshot: recordsOf("image", imagesByName.all, (*Tx).PutImage),
	}
)

// compareImages orders images by name, then newest first.
func compareImages(a, b *berthv1.Image) int {
	return cmp.Or(cmp.Compare(a.GetName(), b.GetName()), cmp.Compare(b.GetModifyRevision(), a.GetModifyRevision()), cmp.Compare(a.GetDigest(), b.GetDigest()))
}

// newestRevision exceeds every revision, so it sorts before the newest image of a name.
const newestRevision = ^uint64(0)

// Images iterates over the images by name, from start, and newest first within a name.
func (t *tables) Images(start string) iter.Seq[*berthv1.Image] {
	return from(imagesByName.in(t), &berthv1.Image{Name: start, ModifyRevision: newestRevision}, nil)
}

// ImagesNamed iterates over the images with a name, newest first.
func (t *tables) ImagesNamed(name string) iter.Seq[*berthv1.Image] {
	return from(imagesByName.in(t), &berthv1.Image{Name: name, ModifyRevision: newestRevision}, func(i *berthv1.Image) bool {
		return i.GetName() == name
	})
}

// Image resolves "name" or "name@sha256:...", returning nil if there is no match.
func (t *tables) Image(ref string) *berthv1.Image {
	name, digest, pinned := strings.Cut(ref, "@")
	for i := range t.ImagesNamed(name) {
		if !pinned || i.GetDigest() == digest {
			return i
		}
	}
	return nil
}

// HasImageContent reports whether a VM image has the digest.
func (t *tables) HasImageContent(digest string) bool {
	for i := range t.Images("") {
		if i.GetDigest() == digest {
			return true
		}
	}
	return false
}

// PutImage stores an image, replacing one with the same name and digest.
func (tx *Tx) PutImage(i *berthv1.Image) {
	before := tx.Image(i.GetName() + "@" + i.GetDigest())
	if before != nil {
		imagesByName.in(tx.tables).Delete(before)
	}
	imagesByName.in(tx.tables).Set(i)
	tx.recordChange(change{table: TableImages, key: i.GetName(), after: i, before: orNil(before, before != nil)})
}

// DeleteImage deletes an image.
func (tx *Tx) DeleteImage(name, digest string) {
	if before := tx.Image(name + "@" + digest); before != nil {
		imagesByName.in(tx.tables).Delete(before)
		tx.recordChange(change{table: TableImages, key: name, before: before})
	}
}
