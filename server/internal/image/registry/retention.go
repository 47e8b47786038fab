package registry

import (
	"context"
	"errors"
	"iter"
	"log/slog"
	"slices"
	"time"

	"github.com/berthd/berth/internal/lib/controller"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// grace is how long an image is kept after it lost its last tag, and a blob that no manifest lists.
	grace = 24 * time.Hour
	// keptUntagged is the number of images per repository that are kept after their grace.
	keptUntagged = 3

	expireInterval = 10 * time.Minute
)

// Retention returns the controller that deletes expired images and blobs during one term.
func (r *Registry) Retention(log *slog.Logger) *controller.Controller[struct{}] {
	return &controller.Controller[struct{}]{
		Name: "image-retention", Log: log, Sources: []controller.Source[struct{}]{controller.Once},
		Reconcile: func(ctx context.Context, _ struct{}) (time.Duration, error) {
			return expireInterval, r.expire(ctx, log, time.Now())
		},
	}
}

func (r *Registry) expire(ctx context.Context, log *slog.Logger, now time.Time) (errs error) {
	view := r.Store.View()
	repos := map[berthv1.StoreImage]bool{}
	for b := range view.ImageBlobs("", "") {
		repos[berthv1.StoreImage{Namespace: b.GetNamespace(), Repository: b.GetRepository()}] = true
	}
	for repo := range repos {
		c := load(r.Store.View(), repo)
		removal := c.expired(now.Add(-grace))
		err := r.remove(ctx, c, removal)
		if err == nil && len(removal.GetManifests()) > 0 {
			log.Info("deleted untagged container images", "namespace", repo.Namespace, "repository", repo.Repository, "digests", removal.GetManifests())
		}
		errs = errors.Join(errs, err)
	}
	return errs
}

// expired returns the images that lost their last tag before a time, except the latest ones and those
// that jobs need, together with their parts and the blobs that were left unlisted before that time.
func (c contents) expired(before time.Time) *berthv1.RegistryRemoval {
	untagged := slices.DeleteFunc(slices.Clone(c.images), func(i *berthv1.ContainerImage) bool { return i.GetUntagTime() == nil })
	slices.SortStableFunc(untagged, func(a, b *berthv1.ContainerImage) int {
		return b.GetUntagTime().AsTime().Compare(a.GetUntagTime().AsTime())
	})
	targets, images := map[string]bool{}, 0
	for _, i := range untagged {
		if len(i.GetPlatforms()) > 0 { // a replaced signature is not an earlier version
			if images++; images <= keptUntagged {
				continue
			}
		}
		if i.GetUntagTime().AsTime().Before(before) && len(c.users[i.GetDigest()]) == 0 {
			targets[i.GetDigest()] = true
		}
	}
	return c.removal(c.withDependents(targets, true), func(b *berthv1.ImageBlob) bool { return b.GetPushTime().AsTime().Before(before) })
}

// Main returns a function that reports whether a manifest is an image in its own right. That excludes
// the untagged manifests of an index, and the artifacts that describe another image.
func Main(images iter.Seq[*berthv1.ContainerImage]) func(*berthv1.ContainerImage) bool {
	listed := map[[3]string]bool{}
	for i := range images {
		for _, digest := range i.GetManifests() {
			listed[[3]string{i.GetNamespace(), i.GetRepository(), digest}] = true
		}
	}
	return func(i *berthv1.ContainerImage) bool {
		return isNamed(i) || i.Describes() == "" && !listed[[3]string{i.GetNamespace(), i.GetRepository(), i.GetDigest()}]
	}
}
