package image

import (
	"context"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/errdefs"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/berthd/berth/drivers"
)

// Requester describes the task that needs an image.
type Requester struct {
	// Namespace is a tenancy.Scope.
	Namespace string
	// Image is the reference in the task's config.
	Image string
	// Peers may be nil.
	Peers drivers.BlobFetcher
	// Eager disables lazy loading.
	Eager bool
	// ByTenant applies the URL policy for tenants.
	ByTenant bool
}

type requesterKey struct{}

// WithRequester returns a context for the Store's calls on behalf of a task.
func WithRequester(ctx context.Context, r Requester) context.Context {
	return context.WithValue(ctx, requesterKey{}, r)
}

func requester(ctx context.Context) Requester {
	r, _ := ctx.Value(requesterKey{}).(Requester)
	return r
}

// A manifest, index or config that was pulled with a namespace's own access has privateLabel, and a
// label with namespacePrefix for each namespace that has downloaded it. Any other namespace must
// download it too, because knowing a name or a digest is no proof of access.
const (
	privateLabel    = "berth/private"
	namespacePrefix = "berth/namespace."
)

// isHidden reports whether a stored blob is private to other namespaces than the requester's.
func isHidden(ctx context.Context, info content.Info) bool {
	return info.Labels[privateLabel] != "" && info.Labels[namespacePrefix+requester(ctx).Namespace] == ""
}

// checkVisible returns a NotFound error if the requester may not use a cached image.
func checkVisible(ctx context.Context, store content.Store, record images.Image) error {
	info, err := store.Info(ctx, record.Target.Digest)
	if err == nil && isHidden(ctx, info) {
		return errdefs.ErrNotFound
	}
	return err
}

// fetchMetadata returns the handler that fetches manifests, indexes and configs.
func fetchMetadata(store content.Store, fetcher remotes.Fetcher, private bool) images.HandlerFunc {
	return func(ctx context.Context, desc ocispec.Descriptor) ([]ocispec.Descriptor, error) {
		info, err := store.Info(ctx, desc.Digest)
		stored := err == nil
		if stored && isHidden(ctx, info) {
			if err := verifyAtOrigin(ctx, fetcher, desc); err != nil {
				return nil, err
			}
		}
		if _, err := remotes.FetchHandler(store, fetcher)(ctx, desc); err != nil || !isHidden(ctx, info) && (stored || !private) {
			return nil, err
		}
		label := namespacePrefix + requester(ctx).Namespace
		info = content.Info{Digest: desc.Digest, Labels: map[string]string{}}
		if private {
			info.Labels[privateLabel], info.Labels[label] = "true", "true"
		}
		_, err = store.Update(ctx, info, "labels."+privateLabel, "labels."+label)
		return nil, err
	}
}

// verifyAtOrigin checks that the origin really sends a blob.
func verifyAtOrigin(ctx context.Context, fetcher remotes.Fetcher, desc ocispec.Descriptor) error {
	verifier := desc.Digest.Verifier()
	if err := copyFromOrigin(ctx, fetcher, desc, 0, verifier); err != nil {
		return err
	}
	if !verifier.Verified() {
		return errdefs.ErrFailedPrecondition.WithMessage("unexpected content of " + desc.Digest.String())
	}
	return nil
}
