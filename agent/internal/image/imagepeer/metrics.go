package imagepeer

import "github.com/prometheus/client_golang/prometheus"

type metrics struct {
	downloaded, failures *prometheus.CounterVec
	uploaded             prometheus.Counter
	shared               prometheus.GaugeFunc
}

func newMetrics(n *Node) *metrics {
	m := &metrics{
		downloaded: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "berth_image_download_bytes_total", Help: "Bytes of layers and VM images that the node has downloaded, by source: peer or origin.",
		}, []string{"source"}),
		failures: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "berth_image_peer_failures_total", Help: "Peers that a download has skipped, by reason.",
		}, []string{"reason"}),
		uploaded: prometheus.NewCounter(prometheus.CounterOpts{Name: "berth_image_upload_bytes_total", Help: "Bytes that the node has sent to peers."}),
		shared: prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "berth_image_shared_blobs", Help: "Layers and VM images that the node serves to peers."},
			func() float64 { return float64(len(n.list())) }),
	}
	m.downloaded.WithLabelValues("peer")
	m.downloaded.WithLabelValues("origin")
	for _, reason := range []failure{errUnreachable, errRefused, errSlow, errCorrupt} {
		m.failures.WithLabelValues(string(reason))
	}
	return m
}

// Collectors returns the node's metrics.
func (n *Node) Collectors() []prometheus.Collector {
	return []prometheus.Collector{n.metrics.downloaded, n.metrics.failures, n.metrics.uploaded, n.metrics.shared}
}
