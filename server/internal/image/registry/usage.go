package registry

import (
	"math"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// maxBlobs bounds the blobs of a namespace, because each is a record in the state.
const maxBlobs = 100_000

// Usage returns the size of a namespace's distinct manifests, blobs and VM images, and the number of manifests.
func Usage(view *state.View, namespace string) (bytes uint64, manifests int) {
	bytes = view.ImageBytes(namespace)
	for _, size := range view.ContainerContents(namespace) {
		bytes += size
	}
	for range view.ContainerImages(namespace, "") {
		manifests++
	}
	return bytes, manifests
}

// maxBytes returns the limit of a namespace's usage, or -1.
func maxBytes(limits *berthv1.Limits) int64 {
	if limits == nil || limits.MaxImageStorageMib == nil {
		return -1
	}
	return int64(min(limits.GetMaxImageStorageMib(), math.MaxInt64>>20)) << 20
}

// checkUsage returns an error if a namespace has no capacity for a file.
func checkUsage(view *state.View, namespace string, limits *berthv1.Limits, digest string, size uint64) error {
	blobs := 0
	for range view.ImageBlobs(namespace, "") {
		if blobs++; blobs >= maxBlobs {
			return problem.New(problem.Exhausted, "namespace", "namespace %q has %d blobs, which is the maximum", namespace, maxBlobs).
				WithRemedy("delete images with %s", problem.Command("berth image delete"))
		}
	}
	if maxBytes(limits) < 0 {
		return nil
	}
	size += view.ImageBytes(namespace)
	for stored, n := range view.ContainerContents(namespace) {
		if size += n; stored == digest {
			return nil
		}
	}
	if size > uint64(maxBytes(limits)) {
		return errLimit(namespace, limits)
	}
	return nil
}

func errLimit(namespace string, limits *berthv1.Limits) error {
	return problem.New(problem.Exhausted, "namespace", "the push exceeds the limit of %d MiB for the images of namespace %q", limits.GetMaxImageStorageMib(), namespace).
		WithRemedy("delete images with %s, or ask an operator to raise max_image_storage in the namespace's limits", problem.Command("berth image delete"))
}

var (
	bytesMetric     = prometheus.NewDesc("berth_registry_bytes", "Size of a namespace's container and VM images. A layer counts once.", []string{"namespace"}, nil)
	manifestsMetric = prometheus.NewDesc("berth_registry_manifests", "Manifests in a namespace's repositories.", []string{"namespace"}, nil)
	uploadsMetric   = prometheus.NewDesc("berth_registry_uploads", "Unfinished uploads of a namespace.", []string{"namespace"}, nil)
)

// Collector returns the metrics of the visible namespaces that use the registry.
func (r *Registry) Collector(visible func(namespace string) bool) prometheus.Collector {
	return prometheus.CollectorFunc(func(ch chan<- prometheus.Metric) {
		view := r.Store.View()
		for ns := range view.Namespaces() {
			if !visible(ns.GetName()) {
				continue
			}
			bytes, manifests := Usage(view, ns.GetName())
			r.mu.Lock()
			uploads, _ := r.inFlight(ns.GetName())
			r.mu.Unlock()
			if bytes > 0 || uploads > 0 {
				ch <- prometheus.MustNewConstMetric(bytesMetric, prometheus.GaugeValue, float64(bytes), ns.GetName())
				ch <- prometheus.MustNewConstMetric(manifestsMetric, prometheus.GaugeValue, float64(manifests), ns.GetName())
				ch <- prometheus.MustNewConstMetric(uploadsMetric, prometheus.GaugeValue, float64(uploads), ns.GetName())
			}
		}
	})
}
