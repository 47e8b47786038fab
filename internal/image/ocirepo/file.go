package ocirepo

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"io"

	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

const tarBlock = 512

// FileImage returns an image whose only layer has one read-only file, and the image's digest. The same
// path and content result in the same digest. The content is streamed, here and again for a push.
func FileImage(path string, content io.ReaderAt, size int64) (repo Repository, reference string, err error) {
	var header bytes.Buffer
	if err := tar.NewWriter(&header).WriteHeader(&tar.Header{Name: path, Mode: 0o444, Size: size}); err != nil {
		return nil, "", err
	}
	trailer := make([]byte, -size&(tarBlock-1)+2*tarBlock)
	open := func() (io.ReadCloser, error) {
		return io.NopCloser(io.MultiReader(bytes.NewReader(header.Bytes()), io.NewSectionReader(content, 0, size), bytes.NewReader(trailer))), nil
	}
	layer := ocispec.Descriptor{MediaType: ocispec.MediaTypeImageLayer, Size: int64(header.Len()+len(trailer)) + size}
	r, _ := open() // it cannot fail
	if layer.Digest, err = digest.FromReader(r); err != nil {
		return nil, "", err
	}
	a := &archive{manifests: map[string]*Manifest{}, blobs: map[string]func() (io.ReadCloser, error){string(layer.Digest): open}}
	config := ocispec.Image{Platform: ocispec.Platform{OS: "unknown", Architecture: "unknown"}, RootFS: ocispec.RootFS{Type: "layers", DiffIDs: []digest.Digest{layer.Digest}}}
	m, err := a.addImage(config, []ocispec.Descriptor{layer})
	if err != nil {
		return nil, "", err
	}
	return a, m.Digest, nil
}

// addImage adds a config and a manifest, but not the layers' content.
func (a *archive) addImage(config ocispec.Image, layers []ocispec.Descriptor) (*Manifest, error) {
	data, err := json.Marshal(config)
	if err != nil {
		return nil, err
	}
	d := ocispec.Descriptor{MediaType: ocispec.MediaTypeImageConfig, Digest: digest.FromBytes(data), Size: int64(len(data))}
	a.blobs[string(d.Digest)] = func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(data)), nil }
	return a.addManifest(ocispec.MediaTypeImageManifest, ocispec.Manifest{Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: ocispec.MediaTypeImageManifest, Config: d, Layers: layers})
}

func (a *archive) addManifest(mediaType string, content any) (*Manifest, error) {
	data, err := json.Marshal(content)
	if err != nil {
		return nil, err
	}
	m := NewManifest(mediaType, data)
	a.manifests[m.Digest] = m
	return m, nil
}
