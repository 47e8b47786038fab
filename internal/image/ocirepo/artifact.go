package ocirepo

import (
	"context"
	"encoding/json"
	"slices"

	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/types"
	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/berthd/berth/problem"
)

// Artifact is content other than an image that consists of a config and one small layer.
type Artifact struct {
	ConfigType, LayerType string
	Config, Layer         []byte
}

// rawManifest implements remote.Taggable.
type rawManifest []byte

func (m rawManifest) RawManifest() ([]byte, error)      { return m, nil }
func (rawManifest) MediaType() (types.MediaType, error) { return types.OCIManifestSchema1, nil }

// Push uploads the artifact to a registry, sets the tag in target, and returns the manifest's digest.
func (a *Artifact) Push(ctx context.Context, target string, o Options) (string, error) {
	repo, tag, err := Remote(target, o)
	if err != nil {
		return "", err
	}
	if CheckDigest(tag) == nil {
		return "", problem.New(problem.Invalid, "image", "cannot push to a digest").WithRemedy("use REGISTRY/NAME:TAG")
	}
	r := repo.(*registry)
	ref, options := r.repo.Tag(tag), slices.Concat(r.options, []remote.Option{remote.WithContext(ctx)})
	m := ocispec.Manifest{
		Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: ocispec.MediaTypeImageManifest,
		Config: ocispec.Descriptor{MediaType: a.ConfigType, Digest: digest.FromBytes(a.Config), Size: int64(len(a.Config))},
		Layers: []ocispec.Descriptor{{MediaType: a.LayerType, Digest: digest.FromBytes(a.Layer), Size: int64(len(a.Layer))}},
	}
	data, err := json.Marshal(m)
	for _, blob := range [][]byte{a.Config, a.Layer} {
		if err == nil {
			err = remote.WriteLayer(r.repo, static.NewLayer(blob, types.OCILayer), options...)
		}
	}
	if err == nil {
		err = remote.Put(ref, rawManifest(data), options...)
	}
	if err != nil { // only the CLI pushes, so the registry's response may be shown
		return "", problem.New(problem.Unavailable, "", "cannot push %s: %w", ref.Name(), err)
	}
	return digest.FromBytes(data).String(), nil
}

// Pull downloads the layer, of at most limit bytes, of an artifact with a's types. It returns the manifest's digest.
func (a *Artifact) Pull(ctx context.Context, source string, limit int64, o Options) (string, error) {
	repo, reference, err := Remote(source, o)
	if err != nil {
		return "", err
	}
	m, err := repo.Manifest(ctx, reference)
	if err != nil {
		return "", err
	}
	c, err := m.Parse()
	if err != nil {
		return "", err
	}
	if c.Artifact() != a.ConfigType || len(c.Layers) != 1 || c.Layers[0].MediaType != a.LayerType {
		return "", problem.New(problem.Invalid, "", "%s is not an artifact of the type %s", source, a.ConfigType)
	}
	a.Layer, err = ReadBlob(ctx, repo, string(c.Layers[0].Digest), limit)
	return m.Digest, err
}
