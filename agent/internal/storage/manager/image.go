package manager

import (
	"context"
	"errors"
	"strings"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/drivers/qemu/image"
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// createFromImage creates an overlay or a copy. offered is the order's storagekind.BaseHandle.
func (m *Manager) createFromImage(ctx context.Context, v *volume, format, offered string) (*berthv1.VolumeResult, error) {
	name := v.spec.GetImage()
	if strings.Contains(name, "/") {
		return nil, problem.New(problem.Invalid, "image", "%.80q is not the name of a cluster image", name)
	}
	store, err := m.images()
	if err != nil {
		return nil, err
	}
	base, release, err := store.Ensure(ctx, image.Source{Ref: name, Format: format}, nil)
	if err != nil {
		return nil, err
	}
	defer func() {
		release()
		m.pruneImages(ctx)
	}()
	if err := v.fit(base.VirtualSize, "the image"); err != nil {
		return nil, err
	}
	if overlayer, ok := v.backend.(storage.Overlayer); ok {
		_, charged, _ := storagekind.ParseBase(offered)
		result, err := m.build(ctx, v, recipe{cloned: true, allocate: func() (map[string]string, error) {
			return nil, overlayer.CreateOverlay(ctx, v.image, storage.Base{Path: base.Path, Format: base.Format, Digest: base.Digest, ChargedBytes: int64(charged)})
		}})
		if !errors.Is(err, errors.ErrUnsupported) {
			return result, err
		}
	}
	return m.fillDevice(ctx, v, convertInto(ctx, base.Path, base.Format))
}

// pruneImages deletes the fetched images to which no overlay has a link.
func (m *Manager) pruneImages(ctx context.Context) {
	if store, err := m.images(); err == nil {
		_, _ = store.Tidy(ctx) // the next call tries again
	}
}

// takeBase returns the storagekind.BaseHandle that the servers offer for a new volume. The backend does not get it.
func (v *volume) takeBase() string {
	base := v.image.Handle[storagekind.BaseHandle]
	if base != "" {
		v.image.Handle = nil
	}
	return base
}

// reportBase adds base, a storagekind.BaseHandle or "", to the result of a creation if the volume is an overlay.
func (v *volume) reportBase(ctx context.Context, result *berthv1.VolumeResult, base string) error {
	overlayer, ok := v.backend.(storage.Overlayer)
	if !ok || base == "" {
		return nil
	}
	overlay, err := overlayer.IsOverlay(ctx, v.image)
	if overlay {
		result.Handle = map[string]string{storagekind.BaseHandle: base}
	}
	return err
}
