package registry

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"io"
	"runtime"
	"slices"

	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/berthd/berth/internal/image/debimage"
	"github.com/berthd/berth/internal/image/ocirepo"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// Build is a request for an image of Debian packages.
type Build struct {
	// Ref names the image. Without a repository, the name is derived from the packages, and a stored image is reused.
	Ref      berthv1.StoreImage
	Packages []string
	Maven    []string
	Release  string
	Refresh  bool
	Limits   *berthv1.Limits
	Progress func(*berthv1.BuildProgress)
}

// Build stores an image for the architectures of the cluster's nodes, and returns the final progress
// message. The tag is set last, so a failed build leaves only blobs that expire.
func (r *Registry) Build(ctx context.Context, b Build) (*berthv1.BuildProgress, error) {
	if r.Builder == nil {
		return nil, errNoStore()
	}
	if err := cmp.Or(debimage.Check(b.Packages, b.Maven...), debimage.CheckRelease(b.Release)); err != nil {
		return nil, err
	}
	view, derived := r.Store.View(), b.Ref.Repository == ""
	if derived {
		b.Ref = debimage.Ref(b.Ref.Namespace, b.Release, b.Packages, b.Maven...)
	}
	if err := r.checkPush(view, b.Ref); err != nil {
		return nil, err
	}
	arches := nodeArches(view)
	image := view.ContainerImage(b.Ref)
	lacksArch := slices.ContainsFunc(arches, func(arch string) bool { return !slices.Contains(image.GetPlatforms(), "linux/"+arch) })
	reused := derived && !b.Refresh && !lacksArch && r.hasContent(ctx, view, image)
	if !reused {
		var err error
		if image, err = r.buildAll(ctx, b, arches); err != nil {
			return nil, err
		}
	}
	b.Ref.Digest = image.GetDigest()
	return &berthv1.BuildProgress{Step: "done", Image: image, Reference: b.Ref.String(), Reused: reused}, nil
}

// hasContent reports whether the servers have an image's files, which a snapshot does not restore.
func (r *Registry) hasContent(ctx context.Context, view *state.View, image *berthv1.ContainerImage) bool {
	for _, d := range slices.Concat([]string{image.GetDigest()}, image.GetBlobs()) {
		f, err := r.open(ctx, d, 0)
		if err != nil {
			return false
		}
		f.Close()
	}
	return !slices.ContainsFunc(image.GetManifests(), func(d string) bool {
		return !r.hasContent(ctx, view, view.ContainerImage(berthv1.StoreImage{Namespace: image.GetNamespace(), Repository: image.GetRepository(), Digest: d}))
	})
}

// nodeArches returns the architectures of the nodes that run an agent, or else the server's own.
func nodeArches(view *state.View) (arches []string) {
	for n := range view.Nodes("") {
		if arch := n.GetArch(); !n.IsMachine() && (arch == "amd64" || arch == "arm64") && !slices.Contains(arches, arch) {
			arches = append(arches, arch)
		}
	}
	if len(arches) == 0 {
		return []string{runtime.GOARCH}
	}
	slices.Sort(arches)
	return arches
}

func (r *Registry) buildAll(ctx context.Context, b Build, arches []string) (*berthv1.ContainerImage, error) {
	index := ocispec.Index{Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: ocispec.MediaTypeImageIndex}
	untagged := berthv1.StoreImage{Namespace: b.Ref.Namespace, Repository: b.Ref.Repository}
	for _, arch := range arches {
		manifest, err := r.buildArch(ctx, b, untagged, arch)
		if err != nil {
			return nil, err
		}
		if len(arches) == 1 {
			return r.putJSON(ctx, b.Ref, manifest.MediaType, manifest, b.Limits)
		}
		image, err := r.putJSON(ctx, untagged, manifest.MediaType, manifest, b.Limits)
		if err != nil {
			return nil, err
		}
		index.Manifests = append(index.Manifests, ocispec.Descriptor{
			MediaType: manifest.MediaType, Digest: digest.Digest(image.GetDigest()), Size: int64(image.GetManifestSize()),
			Platform: &ocispec.Platform{OS: "linux", Architecture: arch},
		})
	}
	return r.putJSON(ctx, b.Ref, index.MediaType, index, b.Limits)
}

// buildArch stores the layer and the config of one architecture, and returns their manifest.
func (r *Registry) buildArch(ctx context.Context, b Build, repo berthv1.StoreImage, arch string) (*ocispec.Manifest, error) {
	layer, err := r.Builder.Build(ctx, debimage.Request{Packages: b.Packages, Maven: b.Maven, Release: b.Release, Arch: arch, Refresh: b.Refresh, Progress: b.Progress})
	if err != nil {
		return nil, err
	}
	defer layer.Content.Close()
	b.Progress(&berthv1.BuildProgress{Step: "storing", Arch: arch})
	config, err := json.Marshal(layer.Config())
	if err != nil {
		return nil, err
	}
	m := &ocispec.Manifest{
		Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: ocispec.MediaTypeImageManifest,
		Config: ocispec.Descriptor{MediaType: ocispec.MediaTypeImageConfig, Digest: digest.FromBytes(config), Size: int64(len(config))},
		Layers: []ocispec.Descriptor{{MediaType: ocispec.MediaTypeImageLayerZstd, Digest: layer.Digest, Size: layer.Size}},
	}
	if err := r.putBlob(ctx, repo, layer.Digest, layer.Content, b.Limits); err != nil {
		return nil, err
	}
	return m, r.putBlob(ctx, repo, m.Config.Digest, bytes.NewReader(config), b.Limits)
}

func (r *Registry) putBlob(ctx context.Context, repo berthv1.StoreImage, d digest.Digest, content io.Reader, limits *berthv1.Limits) error {
	upload, err := r.Upload(repo, "", limits)
	if err != nil {
		return err
	}
	if _, err := io.Copy(upload, content); err != nil {
		upload.Discard()
		return err
	}
	return upload.Commit(ctx, d.String())
}

func (r *Registry) putJSON(ctx context.Context, ref berthv1.StoreImage, mediaType string, manifest any, limits *berthv1.Limits) (*berthv1.ContainerImage, error) {
	data, err := json.Marshal(manifest)
	if err != nil {
		return nil, err
	}
	return r.PutManifest(ctx, ref, ocirepo.NewManifest(mediaType, data), limits)
}
