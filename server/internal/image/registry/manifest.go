package registry

import (
	"context"
	"slices"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/berthd/berth/internal/image/ocirepo"
	"github.com/berthd/berth/internal/security/securitykind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/resourcerules"
	"github.com/berthd/berth/server/internal/core/state"
)

// maxTags bounds the tags of one image.
const maxTags = 1000

// PutManifest stores a manifest, and moves ref's tag to it if ref has one.
func (r *Registry) PutManifest(ctx context.Context, ref berthv1.StoreImage, m *ocirepo.Manifest, limits *berthv1.Limits) (*berthv1.ContainerImage, error) {
	view := r.Store.View()
	if err := r.checkPush(view, ref); err != nil {
		return nil, err
	}
	if ref.Digest != "" && ref.Digest != m.Digest {
		return nil, problem.New(problem.Invalid, "digest", "digest mismatch: the manifest has digest %s, expected %s", m.Digest, ref.Digest)
	}
	ref.Digest = m.Digest
	image, err := r.describe(ctx, view, ref, m)
	if err != nil {
		return nil, err
	}
	switch stored := view.ContainerImage(ref); {
	case stored == nil:
		err = resourcerules.CheckCount(view.ContainerImages(ref.Namespace, ""), securitykind.MaxCount(limits, "image"), "image", ref.Namespace)
	case len(stored.GetTags()) >= maxTags && ref.Tag != "" && !slices.Contains(stored.GetTags(), ref.Tag):
		err = problem.New(problem.Exhausted, "tag", "the image has %d tags, which is the maximum", maxTags).WithRemedy("delete some of its tags")
	}
	if err != nil {
		return nil, err
	}
	file, err := r.Files.Files().Begin()
	if err != nil {
		return nil, err
	}
	defer file.Abort()
	if _, err := file.Write(m.Data); err != nil {
		return nil, err
	}
	if err := r.store(ctx, ref, file, limits, &berthv1.RegistryChanged{Change: &berthv1.RegistryChanged_ImageAdded{ImageAdded: image}}); err != nil {
		return nil, err
	}
	return Find(r.Store.View(), ref)
}

// describe returns the record of a manifest, after checking that the repository has what it lists.
func (r *Registry) describe(ctx context.Context, view *state.View, ref berthv1.StoreImage, m *ocirepo.Manifest) (*berthv1.ContainerImage, error) {
	c, err := m.Parse()
	if err != nil {
		return nil, err
	}
	size := uint64(len(m.Data))
	image := &berthv1.ContainerImage{Digest: m.Digest, MediaType: m.MediaType, ManifestSize: size, Size: size, ArtifactType: c.Artifact()}
	if ref.Tag != "" {
		image.Tags = []string{ref.Tag}
	}
	if c.Subject != nil {
		image.Subject = string(c.Subject.Digest)
	}
	for _, d := range c.Blobs() {
		blob := view.ImageBlob(ref.Namespace, ref.Repository, string(d.Digest))
		if err := checkListed(d, blob != nil, blob.GetSize()); err != nil {
			return nil, err
		}
		if !slices.Contains(image.Blobs, blob.GetDigest()) {
			image.Blobs, image.Size = append(image.Blobs, blob.GetDigest()), image.Size+blob.GetSize()
		}
	}
	for _, d := range c.Manifests {
		child := view.ContainerImage(berthv1.StoreImage{Namespace: ref.Namespace, Repository: ref.Repository, Digest: string(d.Digest)})
		if err := checkListed(d, child != nil, child.GetManifestSize()); err != nil {
			return nil, err
		}
		if !slices.Contains(image.Manifests, child.GetDigest()) {
			image.Manifests, image.Size = append(image.Manifests, child.GetDigest()), image.Size+child.GetSize()
			image.Platforms = append(image.Platforms, child.GetPlatforms()...)
		}
	}
	if platform := ocirepo.Platform(ctx, repository{r, ref.Namespace, ref.Repository}, c); platform != "" {
		image.Platforms = []string{platform}
	}
	slices.Sort(image.Platforms)
	image.Platforms = slices.Compact(image.Platforms)
	image.Platforms = image.Platforms[:min(len(image.Platforms), 64)]
	return image, nil
}

func checkListed(d ocispec.Descriptor, found bool, size uint64) error {
	switch {
	case !found:
		return problem.New(problem.Invalid, "manifest.blobs", "the manifest lists %s, which is not in the repository", d.Digest).WithRemedy("push it before the manifest")
	case d.Size != int64(size):
		return problem.New(problem.Invalid, "manifest", "invalid manifest: it lists %s with %d bytes instead of %d", d.Digest, d.Size, size)
	}
	return nil
}
