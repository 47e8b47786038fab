package image

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"strings"

	containerd "github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/containerd/v2/pkg/snapshotters"
	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// A remote snapshotter mounts a layer from its registry when a snapshot is prepared with the layer's
// location in its labels, and reports that by the error AlreadyExists. It verifies the files as they
// are read, against a digest in the layer's annotations.

const (
	// targetLabel names the snapshot that the snapshotter commits.
	targetLabel = "containerd.io/snapshot.ref"
	// remotePrefix starts the labels that override where a snapshotter downloads from and whether it
	// verifies. An image must not set them.
	remotePrefix = "containerd.io/snapshot/remote/"
)

// lazyLabel is the label of an image's manifest or index that holds its top snapshot.
func (s *Store) lazyLabel() string { return "containerd.io/gc.ref.snapshot." + s.cfg.LazySnapshotter }

// wantsLazy reports whether a pull should try the remote snapshotter, which has neither a task's
// credentials nor access to the cluster's store, and does not apply the URL policy for tenants.
func (s *Store) wantsLazy(ctx context.Context, src source) bool {
	return s.cfg.LazySnapshotter != "" && !requester(ctx).Eager && !requester(ctx).ByTenant && !src.isPrivate()
}

// mountLazily has the remote snapshotter mount all layers of an image whose metadata is stored.
func (s *Store) mountLazily(ctx context.Context, src source, target ocispec.Descriptor) error {
	client, err := s.daemon.Client(ctx)
	if err != nil {
		return err
	}
	manifest, err := images.Manifest(ctx, client.ContentStore(), target, platforms.Default())
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, s.cfg.StallTimeout)
	defer cancel()
	service, parent := client.SnapshotService(s.cfg.LazySnapshotter), ""
	for i, layer := range manifest.Layers {
		labels, name := layerLabels(layer, parent)
		labels[targetLabel], labels[snapshotters.TargetRefLabel] = name, src.name
		labels[snapshotters.TargetManifestDigestLabel] = target.Digest.String()
		key := "lazy-" + rand.Text()
		if _, err = service.Prepare(ctx, key, parent, snapshots.WithLabels(labels)); err == nil {
			_ = service.Remove(ctx, key) // otherwise it is deleted with the lease
			return fmt.Errorf("snapshotter %s cannot mount layer %d", s.cfg.LazySnapshotter, i+1)
		}
		if errdefs.IsAlreadyExists(err) {
			_, err = service.Stat(ctx, name)
		}
		if err != nil {
			return fmt.Errorf("snapshotter %s: %w", s.cfg.LazySnapshotter, err)
		}
		parent = name
	}
	_, err = client.ContentStore().Update(ctx, content.Info{Digest: target.Digest, Labels: map[string]string{s.lazyLabel(): parent}}, "labels."+s.lazyLabel())
	return err
}

// layerLabels returns the labels that describe a layer, and the name of its snapshot. The usual name,
// the chain ID, comes from digests that a lazy pull does not verify, so one image could claim the name
// of another image's snapshot.
func layerLabels(layer ocispec.Descriptor, parent string) (labels map[string]string, name string) {
	labels = map[string]string{}
	for key, value := range layer.Annotations {
		if strings.HasPrefix(key, "containerd.io/snapshot/") && !strings.HasPrefix(key, remotePrefix) {
			labels[key] = value
		}
	}
	labels[snapshotters.TargetLayerDigestLabel], labels[snapshotters.TargetImageLayersLabel] = layer.Digest.String(), layer.Digest.String()
	identity, _ := json.Marshal([]any{parent, labels}) // strings always encode
	return labels, digest.FromBytes(identity).String()
}

// useLazySnapshot points img to its snapshot in the remote snapshotter, and reports whether it has one.
func (s *Store) useLazySnapshot(ctx context.Context, client *containerd.Client, img *Image) bool {
	if s.cfg.LazySnapshotter == "" || requester(ctx).Eager {
		return false
	}
	info, _ := client.ContentStore().Info(ctx, digest.Digest(img.Digest))
	name := info.Labels[s.lazyLabel()]
	if name == "" {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, s.cfg.StallTimeout)
	defer cancel()
	if _, err := client.SnapshotService(s.cfg.LazySnapshotter).Stat(ctx, name); err != nil {
		return false
	}
	img.Snapshotter, img.Snapshot = s.cfg.LazySnapshotter, name
	return true
}
