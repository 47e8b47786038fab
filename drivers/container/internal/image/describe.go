package image

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/platforms"
	"github.com/opencontainers/image-spec/identity"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/berthd/berth/drivers"
)

// maxJSONSize bounds the indexes and configs that are read into memory.
const maxJSONSize = 16 << 20

// errUnusable marks an image that is intact but cannot run on this node.
var errUnusable = errors.New("cannot run on this node")

// Image is an unpacked image. Its slices and maps are shared and must not be modified.
type Image struct {
	// Name is the image's name in containerd.
	Name string
	// Snapshot is the key of the committed snapshot in Snapshotter that holds the root filesystem.
	Snapshotter, Snapshot string
	Config                ocispec.ImageConfig
	// Digest identifies the image's manifest or index.
	Digest string
	// Check is the image's HEALTHCHECK, or nil.
	Check *drivers.HealthCheck
}

// describe reads the config of an image and checks its platform. It does not need the layers.
func (s *Store) describe(ctx context.Context, store content.Provider, record images.Image) (*Image, error) {
	if cached, ok := s.imageCache.Load(record.Target.Digest); ok {
		img := cached.(Image)
		img.Name = record.Name
		return &img, nil
	}
	if !images.IsManifestType(record.Target.MediaType) && !images.IsIndexType(record.Target.MediaType) {
		return nil, fmt.Errorf("%w: unsupported media type %s", errUnusable, record.Target.MediaType)
	}
	manifest, err := images.Manifest(ctx, store, record.Target, platforms.Default())
	if err != nil {
		if offered, _ := images.Platforms(ctx, store, record.Target); len(offered) > 0 {
			if mismatch := checkPlatform(offered...); mismatch != nil {
				return nil, mismatch
			}
		}
		return nil, err
	}
	if !images.IsConfigType(manifest.Config.MediaType) || len(manifest.Layers) == 0 {
		return nil, fmt.Errorf("%w: not a container image (config type %s, %d layers)", errUnusable, manifest.Config.MediaType, len(manifest.Layers))
	}
	var config ocispec.Image
	if err := readJSON(ctx, store, manifest.Config, &config); err != nil {
		return nil, err
	}
	if config.Architecture != "" {
		if err := checkPlatform(config.Platform); err != nil {
			return nil, err
		}
	}
	img := Image{Name: record.Name, Snapshotter: s.cfg.Snapshotter, Snapshot: identity.ChainID(config.RootFS.DiffIDs).String(), Config: config.Config}
	img.Digest, img.Check = record.Target.Digest.String(), readHealthCheck(ctx, store, manifest.Config)
	s.imageCache.Store(record.Target.Digest, img)
	return &img, nil
}

// readHealthCheck returns the HEALTHCHECK that Docker adds to an image's config, or nil.
func readHealthCheck(ctx context.Context, store content.Provider, desc ocispec.Descriptor) *drivers.HealthCheck {
	var image struct {
		Config struct {
			Shell       []string
			Healthcheck struct {
				Test                           []string
				Interval, Timeout, StartPeriod time.Duration
				Retries                        uint32
			}
		}
	}
	if readJSON(ctx, store, desc, &image) != nil || len(image.Config.Healthcheck.Test) < 2 {
		return nil
	}
	h, shell := image.Config.Healthcheck, image.Config.Shell
	if len(shell) == 0 {
		shell = []string{"/bin/sh", "-c"}
	}
	command := map[string][]string{"CMD": h.Test[1:], "CMD-SHELL": append(shell, h.Test[1:]...)}[h.Test[0]]
	if command == nil {
		return nil
	}
	return &drivers.HealthCheck{Command: command, Interval: h.Interval, Timeout: h.Timeout, StartPeriod: h.StartPeriod, Retries: h.Retries}
}

func checkPlatform(offered ...ocispec.Platform) error {
	var names []string
	for _, p := range offered {
		if platforms.Default().Match(p) {
			return nil
		}
		names = append(names, platforms.Format(p))
	}
	return fmt.Errorf("%w: the image is built for %s, the node is %s", errUnusable, strings.Join(names, ", "), platforms.DefaultString())
}

func readJSON(ctx context.Context, store content.Provider, desc ocispec.Descriptor, dst any) error {
	if desc.Size > maxJSONSize {
		return fmt.Errorf("%w: %s has %d bytes, the limit is %d", errUnusable, desc.MediaType, desc.Size, maxJSONSize)
	}
	data, err := content.ReadBlob(ctx, store, desc)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(data, dst); err != nil {
		return fmt.Errorf("%w: invalid %s: %w", errUnusable, desc.MediaType, err)
	}
	return nil
}

// children returns a handler that descends to the best manifest for this node. It labels each
// blob with its children, which keeps containerd from garbage-collecting them.
func children(store content.Store) images.HandlerFunc {
	native := images.FilterPlatforms(images.SetChildrenLabels(store, images.ChildrenHandler(store)), platforms.Default())
	return func(ctx context.Context, desc ocispec.Descriptor) ([]ocispec.Descriptor, error) {
		found, err := native(ctx, desc)
		if err != nil || len(found) == 0 {
			return nil, err // describe reports a missing platform, with the alternatives
		}
		all := func(context.Context, ocispec.Descriptor) ([]ocispec.Descriptor, error) { return found, nil }
		return images.LimitManifests(all, platforms.Default(), 1)(ctx, desc)
	}
}
