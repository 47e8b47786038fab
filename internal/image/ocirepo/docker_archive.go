package ocirepo

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"path"
	"slices"

	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// savedImage is an entry of a Docker archive's manifest.json.
type savedImage struct {
	Config   string
	RepoTags []string
	Layers   []string
}

// openDocker builds a manifest for an image of a Docker archive, which has none. It compresses the layers.
func (a *archive) openDocker(tag string) (string, error) {
	var all []savedImage
	if err := a.readJSON("manifest.json", &all); err != nil {
		return "", err
	}
	n := len(all)
	if n > 1 {
		all = slices.DeleteFunc(all, func(i savedImage) bool {
			return !slices.ContainsFunc(i.RepoTags, func(name string) bool { return hasTag(name, tag) })
		})
	}
	if len(all) != 1 {
		return "", errSeveralImages(n, tag)
	}
	f, err := a.open(all[0].Config)
	if err != nil {
		return "", err
	}
	var image ocispec.Image
	config, err := io.ReadAll(io.LimitReader(f, MaxManifest)) // its exact bytes are the image's ID
	if err != nil || json.Unmarshal(config, &image) != nil || len(image.RootFS.DiffIDs) != len(all[0].Layers) || len(all[0].Layers) > maxDescriptors {
		return "", badArchive("the image's config does not describe its %d layers", len(all[0].Layers))
	}
	manifest := ocispec.Manifest{
		Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: ocispec.MediaTypeImageManifest,
		Config: ocispec.Descriptor{MediaType: ocispec.MediaTypeImageConfig, Digest: digest.FromBytes(config), Size: int64(len(config))},
	}
	a.blobs[string(manifest.Config.Digest)] = func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(config)), nil }
	for i, name := range all[0].Layers {
		layer, err := a.compressLayer(name, image.RootFS.DiffIDs[i])
		if err != nil {
			return "", err
		}
		manifest.Layers = append(manifest.Layers, layer)
	}
	data, err := json.Marshal(manifest)
	m := NewManifest(manifest.MediaType, data)
	a.manifests[m.Digest] = m
	return m.Digest, err
}

// compressLayer adds a file as a blob, after checking it against the digest of its uncompressed content.
func (a *archive) compressLayer(name string, diffID digest.Digest) (ocispec.Descriptor, error) {
	layer, err := tarball.LayerFromOpener(func() (io.ReadCloser, error) { return a.open(name) })
	if err != nil {
		return ocispec.Descriptor{}, badArchive("layer %.200s: %w", name, err)
	}
	id, idErr := layer.DiffID()
	hash, hashErr := layer.Digest()
	size, sizeErr := layer.Size()
	if err := errors.Join(idErr, hashErr, sizeErr); err != nil || id.String() != string(diffID) {
		return ocispec.Descriptor{}, badArchive("layer %.200s is corrupt", name).WithRemedy("save the image again")
	}
	a.blobs[hash.String()] = layer.Compressed
	d := ocispec.Descriptor{MediaType: ocispec.MediaTypeImageLayerGzip, Digest: digest.Digest(hash.String()), Size: size}
	var magic [4]byte
	if _, _ = a.files[path.Clean(name)].ReadAt(magic[:], 0); string(magic[:]) == "\x28\xb5\x2f\xfd" {
		d.MediaType = ocispec.MediaTypeImageLayerZstd
	}
	return d, nil
}
