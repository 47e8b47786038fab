package image

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/containerd/errdefs"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sync/semaphore"

	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	pullAttempts     = 3
	maxRetryAfter    = time.Minute
	parallelLayers   = 3
	progressInterval = 2 * time.Second
)

// pull downloads an image into the content store. After a transient error it resumes.
func (s *Store) pull(ctx context.Context, store content.Store, src source, report func(string)) (ocispec.Descriptor, error) {
	for attempt := 1; ; attempt++ {
		target, err := s.download(ctx, store, src, report)
		reason := toProblem(ctx, src, err)
		if attempt == pullAttempts || !problem.Is(reason, problem.Unavailable) || errdefs.IsFailedPrecondition(err) {
			return target, err
		}
		wait := s.retryDelay << (attempt - 1)
		if limit, ok := errors.AsType[*rateLimitError](err); ok {
			wait = max(wait, min(limit.retryAfter, maxRetryAfter))
		}
		report(fmt.Sprintf("%s; retrying in %s", problem.From(reason).Reason, wait))
		if delay.Sleep(ctx, wait) != nil {
			return target, ctx.Err()
		}
	}
}

// download fetches the metadata first, so no layer is fetched for an image of another platform.
func (s *Store) download(ctx context.Context, store content.Store, src source, report func(string)) (ocispec.Descriptor, error) {
	name := src.name
	resolver := docker.NewResolver(docker.ResolverOptions{Hosts: func(registry string) ([]docker.RegistryHost, error) {
		return s.hosts(ctx, src, registry)
	}})
	if _, ok := berthv1.ParseStoreImage(name); ok {
		resolver = clusterResolver{s.cfg.Cluster}
	}
	_, target, err := resolver.Resolve(ctx, name)
	if err != nil {
		return target, err
	}
	fetcher, err := resolver.Fetcher(ctx, name)
	if err != nil {
		return target, err
	}
	var layers []ocispec.Descriptor
	deferLayers := images.HandlerFunc(func(_ context.Context, desc ocispec.Descriptor) ([]ocispec.Descriptor, error) {
		if images.IsIndexType(desc.MediaType) || images.IsManifestType(desc.MediaType) || images.IsConfigType(desc.MediaType) {
			return nil, nil
		}
		layers = append(layers, desc)
		return nil, images.ErrSkipDesc
	})
	if err := images.Walk(ctx, images.Handlers(deferLayers, fetchMetadata(store, fetcher, src.isPrivate()), children(store)), target); err != nil {
		return target, err
	}
	if _, err := s.describe(ctx, store, images.Image{Target: target}); err != nil {
		return target, err
	}
	if s.wantsLazy(ctx, src) {
		if err = s.mountLazily(ctx, src, target); err == nil {
			report("the layers of " + name + " are loaded on demand")
			return target, nil
		}
		report(fmt.Sprintf("cannot load %s lazily; downloading it: %v", name, err))
	}
	fetch, done := fetchLayers(store, fetcher), make(chan error)
	go func() { done <- images.Dispatch(ctx, fetch, semaphore.NewWeighted(parallelLayers), layers...) }()
	for {
		select {
		case err := <-done:
			return target, err
		case <-time.After(progressInterval):
			report(fmt.Sprintf("pulling %s: %s", name, formatProgress(ctx, store, layers)))
		}
	}
}

func formatProgress(ctx context.Context, store content.Store, layers []ocispec.Descriptor) string {
	var received, total int64
	for _, layer := range layers {
		total += layer.Size
		if status, err := store.Status(ctx, remotes.MakeRefKey(ctx, layer)); err == nil {
			received += status.Offset
		} else if _, err := store.Info(ctx, layer.Digest); err == nil {
			received += layer.Size
		}
	}
	return fmt.Sprintf("%.1f of %.1f MiB", float64(received)/(1<<20), float64(total)/(1<<20))
}
