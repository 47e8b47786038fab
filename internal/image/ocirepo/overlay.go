package ocirepo

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"slices"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Overlay stores an image that has the layers of top above those of base, and the configuration of
// base. All three images are in one namespace of the cluster's store, so no layer is copied. If base
// is an index, each of its platforms gets the layers.
func Overlay(ctx context.Context, registry berthv1.RegistryServiceClient, base, top, to berthv1.StoreImage) (*berthv1.ContainerImage, error) {
	o := overlay{registry: registry, to: to, result: &archive{manifests: map[string]*Manifest{}, blobs: map[string]func() (io.ReadCloser, error){}}}
	c, err := o.read(ctx, top)
	if err != nil {
		return nil, err
	}
	if !c.HasImageConfig() || c.ArtifactType != "" {
		return nil, problem.New(problem.Invalid, "", "%s is an index or an artifact", top).WithRemedy("use an image of one platform")
	}
	config, err := o.adopt(ctx, top, c)
	if err != nil {
		return nil, err
	}
	o.layers, o.diffIDs = c.Layers, config.RootFS.DiffIDs
	m, err := o.extend(ctx, base)
	if err != nil {
		return nil, err
	}
	return (&Push{From: o.result, Registry: registry, To: to}).Run(ctx, m.Digest)
}

type overlay struct {
	registry berthv1.RegistryServiceClient
	to       berthv1.StoreImage
	// layers and diffIDs are those of the top image.
	layers  []ocispec.Descriptor
	diffIDs []digest.Digest
	// result holds the new configs and manifests.
	result *archive
}

func (o *overlay) read(ctx context.Context, image berthv1.StoreImage) (*Content, error) {
	m, err := o.registry.GetManifest(ctx, &berthv1.GetManifestRequest{Namespace: o.to.Namespace, Name: image.Name()})
	if err != nil {
		return nil, err
	}
	return NewManifest(m.GetMediaType(), m.GetData()).Parse()
}

// extend returns the manifest or index of base with the top layers added.
func (o *overlay) extend(ctx context.Context, base berthv1.StoreImage) (*Manifest, error) {
	c, err := o.read(ctx, base)
	if err != nil {
		return nil, err
	}
	if len(c.Manifests) == 0 {
		config, err := o.adopt(ctx, base, c)
		if err != nil {
			return nil, err
		}
		config.RootFS.DiffIDs, config.History = append(config.RootFS.DiffIDs, o.diffIDs...), nil
		return o.result.addImage(config, slices.Concat(c.Layers, o.layers))
	}
	index := ocispec.Index{Versioned: c.Versioned, MediaType: ocispec.MediaTypeImageIndex}
	for _, d := range c.Manifests {
		m, err := o.extend(ctx, berthv1.StoreImage{Repository: base.Repository, Digest: string(d.Digest)})
		if err != nil {
			return nil, err
		}
		index.Manifests = append(index.Manifests, ocispec.Descriptor{MediaType: m.MediaType, Digest: digest.Digest(m.Digest), Size: int64(len(m.Data)), Platform: d.Platform})
	}
	return o.result.addManifest(index.MediaType, index)
}

// adopt mounts an image's layers in the target repository, and returns its config.
func (o *overlay) adopt(ctx context.Context, image berthv1.StoreImage, c *Content) (config ocispec.Image, err error) {
	for _, layer := range c.Layers {
		stream, err := o.registry.UploadBlob(ctx)
		if err != nil {
			return config, err
		}
		// CloseAndRecv returns the cause of a failed Send.
		_ = stream.Send(&berthv1.UploadBlobRequest{Namespace: o.to.Namespace, Repository: o.to.Repository, Digest: string(layer.Digest), MountFrom: image.Repository})
		if _, err := stream.CloseAndRecv(); err != nil {
			return config, err
		}
	}
	data, err := o.readConfig(ctx, image.Repository, string(c.Config.Digest))
	if err == nil && (json.Unmarshal(data, &config) != nil || len(config.RootFS.DiffIDs) != len(c.Layers)) {
		err = problem.New(problem.Invalid, "", "the config of %s does not describe its layers", image.Name())
	}
	return config, err
}

func (o *overlay) readConfig(ctx context.Context, repository, digest string) (data []byte, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := o.registry.ReadBlob(ctx, &berthv1.BlobRequest{Namespace: o.to.Namespace, Repository: repository, Digest: digest})
	for err == nil && len(data) <= MaxManifest {
		var chunk *berthv1.ImageChunk
		chunk, err = stream.Recv()
		data = append(data, chunk.GetData()...)
	}
	switch {
	case errors.Is(err, io.EOF):
		return data, nil
	case err == nil:
		return nil, problem.New(problem.Invalid, "", "the config %s is larger than %d bytes", digest, MaxManifest)
	}
	return nil, err
}
