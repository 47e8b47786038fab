package image

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"io"
	"os/exec"

	containerd "github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/berthd/berth/drivers/container/internal/squashfs"
	"github.com/berthd/berth/internal/lib/bytesize"
	"github.com/berthd/berth/internal/lib/distro"
	"github.com/berthd/berth/problem"
)

// fileShare is the inverse of the share of the free disk space that a file's content may take. It is stored twice:
// as a layer, and unpacked.
const fileShare = 3

// importFile converts a file to an image with one layer, and returns its manifest. The user controls only that
// layer, whereas an OCI archive could refer to the blobs of other users' images.
func importFile(ctx context.Context, client *containerd.Client, src source) (target ocispec.Descriptor, _ error) {
	store := client.ContentStore()
	layer, env, err := importLayer(ctx, client, src)
	if err != nil {
		return target, err
	}
	config, err := writePrivate(ctx, store, ocispec.MediaTypeImageConfig, ocispec.Image{
		Platform: platforms.DefaultSpec(), Config: ocispec.ImageConfig{Env: env},
		RootFS: ocispec.RootFS{Type: "layers", DiffIDs: []digest.Digest{layer.Digest}},
		Author: rand.Text(), // a blob that exists would keep its labels
	})
	if err != nil {
		return target, err
	}
	target, err = writePrivate(ctx, store, ocispec.MediaTypeImageManifest, ocispec.Manifest{
		Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: ocispec.MediaTypeImageManifest, Config: config, Layers: []ocispec.Descriptor{layer},
	})
	if err != nil {
		return target, err
	}
	return target, images.Walk(ctx, children(store), target)
}

// importLayer stores a file's content as an uncompressed layer, and returns the image's variables.
func importLayer(ctx context.Context, client *containerd.Client, src source) (layer ocispec.Descriptor, env []string, _ error) {
	f, err := src.file.open() // again, because the import may outlast the call that started it
	if err != nil {
		return layer, nil, err
	}
	defer f.Close()
	dir, disk, err := statContent(ctx, client)
	if err != nil {
		return layer, nil, err
	}
	w, err := content.OpenWriter(ctx, client.ContentStore(), content.WithRef(rand.Text()))
	if err != nil {
		return layer, nil, err
	}
	defer w.Close()
	_, size, err := identify(f)
	digester := digest.Canonical.Digester()
	buffered, limit := bufio.NewWriterSize(io.MultiWriter(w, digester.Hash()), writeSize), int64(disk.Bavail)*disk.Bsize/fileShare
	if err == nil {
		env, err = squashfs.Convert(ctx, f, size, buffered, squashfs.Options{TempDir: dir, MaxBytes: limit})
	}
	switch name, _, _ := identify(f); { // an error leaves the name empty
	case name != src.name:
		return layer, nil, invalid("image %s changed while it was read", src).WithRemedy("submit the job again once the file is complete")
	case errors.Is(err, squashfs.ErrTooLarge):
		return layer, nil, invalid("the files of image %s exceed %s, a third of the node's free disk space", src, bytesize.Format(uint64(limit))).
			WithRemedy("use a smaller image, or ask an operator to free space in containerd's root directory")
	case errors.Is(err, exec.ErrNotFound):
		return layer, nil, problem.New(problem.Unsupported, field, "cannot import image %s: %w", src, err).WithRemedy("%s", distro.Remedy(distro.SquashFS))
	case err != nil:
		return layer, nil, err
	}
	if err := buffered.Flush(); err != nil {
		return layer, nil, err
	}
	layer, err = commitLayer(ctx, w, digester.Digest())
	return layer, env, err
}

func commitLayer(ctx context.Context, w content.Writer, sum digest.Digest) (layer ocispec.Descriptor, _ error) {
	status, err := w.Status()
	if err != nil {
		return layer, err
	}
	layer = ocispec.Descriptor{MediaType: ocispec.MediaTypeImageLayer, Digest: sum, Size: status.Offset}
	if err := w.Commit(ctx, layer.Size, layer.Digest); !errdefs.IsAlreadyExists(err) {
		return layer, err
	}
	return layer, nil
}

// writePrivate stores a value as a blob that only fileScope sees.
func writePrivate(ctx context.Context, store content.Store, mediaType string, value any) (ocispec.Descriptor, error) {
	data, err := json.Marshal(value)
	desc := ocispec.Descriptor{MediaType: mediaType, Digest: digest.FromBytes(data), Size: int64(len(data))}
	if err != nil {
		return desc, err
	}
	labels := content.WithLabels(map[string]string{privateLabel: "true", namespacePrefix + fileScope: "true"})
	return desc, content.WriteBlob(ctx, store, desc.Digest.String(), bytes.NewReader(data), desc, labels)
}
