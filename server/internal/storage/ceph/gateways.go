package ceph

import (
	"context"
	"net"
	"slices"
	"time"

	"github.com/berthd/berth/internal/storage/storagekind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

const (
	gatewayPort = "7480"
	// endpointGrace outlasts the restart of a gateway or an agent. A new endpoint restarts the tasks that read it.
	endpointGrace = 2 * time.Minute
)

func hasBuckets(view *state.View) bool {
	for range view.Resources(storagekind.Bucket.Name, "") {
		return true
	}
	return false
}

// placeGateways runs an S3 gateway with each monitor while there are buckets. The gateways stop only once Ceph
// confirms that it has none, so they keep serving the buckets that a restored state lacks.
func (p *pass) placeGateways(ctx context.Context) {
	s := p.status
	if wanted := hasBuckets(p.h.Store.View()) || len(p.report.GetBuckets()) > 0; wanted || p.report.GetBucketsKnown() {
		s.ServesBuckets = wanted && p.report.GetBucketPools()
	}
	for _, h := range s.GetHosts() {
		address := ""
		if p.responded[h.GetName()] == nil || !s.GetServesBuckets() && !p.report.GetBucketsKnown() {
			continue
		} else if s.GetServesBuckets() && h.GetMonitor() {
			// Workloads cannot reach a separate storage network.
			address = net.JoinHostPort(p.view.Node(h.GetNodeId()).GetAddress(), gatewayPort)
		}
		if address == h.GetGateway().GetAddress() {
			continue
		}
		h.Gateway = &berthv1.CephGateway{Address: address}
		if _, err := p.order(ctx, h, cephTimeout, &berthv1.CephOrder{Action: &berthv1.CephOrder_Gateway{Gateway: address}}); err != nil {
			h.Gateway = &berthv1.CephGateway{Problem: clip(err.Error())}
		} else if address == "" {
			h.Gateway = nil
		}
	}
}

func gatewayURL(h *host) string { return "http://" + h.GetGateway().GetAddress() }

// chooseEndpoint sets the S3 endpoint. Unless the spec has one, it stays with a gateway until that has failed for endpointGrace.
func (l *leader) chooseEndpoint(now time.Time, status *berthv1.CephStatus, spec *berthv1.Ceph) {
	hosts := status.GetHosts()
	current := slices.IndexFunc(hosts, func(h *host) bool { return gatewayURL(h) == status.GetS3Endpoint() })
	ready := slices.IndexFunc(hosts, func(h *host) bool { return h.GetGateway().GetReady() && !h.GetRemoving() })
	switch {
	case !status.GetServesBuckets():
		status.S3Endpoint = ""
	case spec.GetS3Endpoint() != "":
		status.S3Endpoint = spec.GetS3Endpoint()
	case current >= 0 && (hosts[current].GetGateway().GetReady() || l.endpointSeen.IsZero()):
		l.endpointSeen = now
	case ready >= 0 && (current < 0 || now.Sub(l.endpointSeen) > endpointGrace):
		status.S3Endpoint, l.endpointSeen = gatewayURL(hosts[ready]), now
	}
}
