// Package image is the server's feature for VM and container images: the store's services, the
// registry, prefetching, and the admission steps that pin images and apply image policies.
package image

import (
	"context"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"github.com/berthd/berth/internal/image/debimage"
	"github.com/berthd/berth/internal/image/ocirepo"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/image/catalogue"
	"github.com/berthd/berth/server/internal/image/imagepolicy"
	"github.com/berthd/berth/server/internal/image/imagestore"
	"github.com/berthd/berth/server/internal/image/registry"
)

// Config holds the server's image store. Without Files, VM images are not supported; without Keeper,
// container images; without Builder, builds.
type Config struct {
	Files   *imagestore.Store
	Keeper  *imagestore.Keeper
	Builder *debimage.Builder
	// Catalogue lists the images that can be downloaded. The default is the built-in list.
	Catalogue []*berthv1.CloudImage
}

// Service is the image feature.
type Service struct {
	*feature.Host
	Config
	containers    *registry.Registry
	imagePolicies *imagepolicy.Checker
	revertChecks  revertChecks
	prefetches    *prometheus.CounterVec
	uploads       inFlight
	downloads     sync.Map // by "namespace/name": a channel that is closed when the download ends
}

// New returns the feature, and starts nothing.
func New(h *feature.Host, c Config) *Service {
	a := &Service{Host: h, Config: c, prefetches: newPrefetchCounter(h.Registry), uploads: inFlight{bytes: map[string]int64{}}}
	if a.Catalogue == nil {
		a.Catalogue = catalogue.Builtin()
	}
	a.containers = &registry.Registry{Store: h.Store, Files: c.Keeper, Builder: c.Builder, Propose: h.Propose}
	a.imagePolicies = imagepolicy.New(imagepolicy.Config{Open: a.containers.Open, Decrypt: h.Keyring.Decrypt, Log: h.Log})
	return a
}

// OpenStored returns the repository and the digest or tag of an image in the store. It checks no permissions.
func (a *Service) OpenStored(image string) (ocirepo.Repository, string, error) {
	if _, ok := berthv1.ParseStoreImage(image); !ok {
		return nil, "", problem.New(problem.NotFound, "image", "%.200q is not in the store", image)
	}
	return a.containers.Open(image, ocirepo.Options{})
}

// Close discards unfinished uploads.
func (a *Service) Close() { a.containers.Close() }

// Feature declares the feature.
func (a *Service) Feature() feature.Feature {
	return feature.Feature{
		Permissions: permissions,
		Register: func(r grpc.ServiceRegistrar) {
			berthv1.RegisterImageServiceServer(r, imageService{a: a})
			berthv1.RegisterImageUseServiceServer(r, imageUseService{a: a})
			berthv1.RegisterRegistryServiceServer(r, registryService{a: a})
		},
		Loops: map[string]func(context.Context){
			"image-policies":  func(ctx context.Context) { a.imagePolicies.Controller(a.Leader()).Run(ctx) },
			"image-retention": func(ctx context.Context) { a.containers.Retention(a.Log).Run(ctx) },
			"image-expiry":    a.runExpiry,
			"prefetch":        a.RunPrefetches,
		},
		Admission: []feature.Step{
			{Phase: feature.Validate, On: feature.OpSubmit, Run: feature.Changing(func(_ context.Context, view *state.View, job *berthv1.Job) (*berthv1.Job, error) {
				return resolveImages(view, job)
			})},
			{Phase: feature.Validate, On: feature.OpSubmit | feature.OpRevert | feature.OpInject, Run: feature.Changing(pinStoreImages)},
			{Phase: feature.Policy, On: feature.OpSubmit | feature.OpRevert | feature.OpLaunch | feature.OpInject, Run: a.checkImages},
		},
		Metrics: []prometheus.Collector{a.imagePolicies},
		LeaderMetrics: func(view *state.View, mayRead func(string) bool) []prometheus.Collector {
			return []prometheus.Collector{imagepolicy.StatusCollector{View: view}, a.containers.Collector(mayRead)}
		},
	}
}
