package peering

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/traffic/peerroutes"
)

// List implements PeeringService.ListPeers.
func (m *Manager) List() *berthv1.ListPeersResponse {
	return &berthv1.ListPeersResponse{Region: m.cfg.Region, Health: m.cfg.Health(), Peers: m.describeAll()}
}

func (m *Manager) describeAll() (peers []*berthv1.Peer) {
	view := m.cfg.Store.View()
	for r := range view.Resources(traffickind.Peering.Name, "") {
		peers = append(peers, m.describe(view, r))
	}
	return peers
}

func (m *Manager) describe(view *state.View, r *berthv1.Resource) *berthv1.Peer {
	s := traffickind.PeeringStatus(r)
	out := &berthv1.Peer{Region: r.GetName(), State: cmp.Or(s.GetState(), stateWaiting), Reason: r.GetStatus().GetReason(), TrustDomain: s.GetInfo().GetTrustDomain()}
	var o *offer
	m.mu.Lock()
	if t := m.term; t != nil {
		if p := t.peers[r.GetName()]; p != nil && !p.contact.IsZero() {
			out.Health, out.ContactTime = p.health, timestamppb.New(p.contact)
			if p.link != nil && p.roundTrip > 0 {
				out.RoundTrip = durationpb.New(p.roundTrip)
			}
		}
		o = t.offer
	}
	m.mu.Unlock()
	if rtt := out.GetRoundTrip().AsDuration(); out.GetState() == stateConnected && rtt > m.timing.slow {
		out.State, out.Reason = stateSlow, fmt.Sprintf("a round trip takes %s", rtt.Round(time.Millisecond))
	}
	if p, ok := peerroutes.PeerOf(r); ok && s.GetInfo() != nil {
		if out.Imports = uint32(len(p.Imports(view))); o != nil {
			_, services := o.to(p)
			out.Exports = uint32(len(services))
		}
	}
	return out
}

// Imports lists the imported services of the namespaces that pass a test.
func Imports(view *state.View, selected func(namespace string) bool) (all []*berthv1.Import) {
	for r := range view.Resources(traffickind.Peering.Name, "") {
		p, ok := peerroutes.PeerOf(r)
		for _, i := range p.Imports(view) {
			s := i.GetService()
			if !ok || !selected(s.GetNamespace()) {
				continue
			}
			out := &berthv1.Import{
				Region: p.Region, Namespace: s.GetNamespace(), Name: s.GetName(), DnsName: peerroutes.DNSName(p.Region, s.GetNamespace(), s.GetName()),
				Protocol: s.GetProtocol(), Available: s.GetAvailable(), Failover: s.GetFailover(),
			}
			for _, port := range peerroutes.Gateways(view, i) {
				if !slices.Contains(out.Ports, port) {
					out.Ports = append(out.Ports, port)
				}
			}
			all = append(all, out)
		}
	}
	return all
}

var (
	upMetric        = prometheus.NewDesc("berth_peer_up", "1 if the link to a peer works. A peering whose token has not been used has no series.", []string{"peer"}, nil)
	roundTripMetric = prometheus.NewDesc("berth_peer_round_trip_seconds", "Last round trip on the link to a peer.", []string{"peer"}, nil)
	servicesMetric  = prometheus.NewDesc("berth_peer_services", "Services exported to a peer, and imported from it.", []string{"peer", "direction"}, nil)
	peersMetric     = prometheus.NewDesc("berth_peerings", "Peerings by state.", []string{"state"}, nil)
)

type metrics struct{ sentServices, sentBytes *prometheus.CounterVec }

func newMetrics() metrics {
	counter := func(name, help string) *prometheus.CounterVec {
		return prometheus.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, []string{"peer"})
	}
	return metrics{
		sentServices: counter("berth_peer_sent_services_total", "New, changed and removed services sent to a peer."),
		sentBytes:    counter("berth_peer_sent_bytes_total", "Size of the services, gateways and bundles sent to a peer."),
	}
}

func (m metrics) delete(region string) {
	m.sentServices.DeleteLabelValues(region)
	m.sentBytes.DeleteLabelValues(region)
}

// Describe implements prometheus.Collector.
func (m *Manager) Describe(ch chan<- *prometheus.Desc) {
	for _, desc := range []*prometheus.Desc{upMetric, roundTripMetric, servicesMetric, peersMetric} {
		ch <- desc
	}
	m.metrics.sentServices.Describe(ch)
	m.metrics.sentBytes.Describe(ch)
}

// Collect implements prometheus.Collector. Only the leader has series.
func (m *Manager) Collect(ch chan<- prometheus.Metric) {
	m.mu.Lock()
	leader := m.term != nil
	m.mu.Unlock()
	if !leader {
		return
	}
	gauge := func(desc *prometheus.Desc, value float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, value, labels...)
	}
	counts := map[string]float64{}
	for _, p := range m.describeAll() {
		if counts[p.GetState()]++; p.GetTrustDomain() == "" {
			continue
		}
		gauge(upMetric, map[string]float64{stateConnected: 1, stateSlow: 1}[p.GetState()], p.GetRegion())
		gauge(servicesMetric, float64(p.GetExports()), p.GetRegion(), "export")
		gauge(servicesMetric, float64(p.GetImports()), p.GetRegion(), "import")
		if p.GetRoundTrip() != nil {
			gauge(roundTripMetric, p.GetRoundTrip().AsDuration().Seconds(), p.GetRegion())
		}
	}
	for _, s := range []string{stateWaiting, stateExpired, stateJoining, stateRefused, stateConnected, stateSlow, stateDisconnected, stateIncompatible, stateEnded, stateUnconfirmed} {
		gauge(peersMetric, counts[s], s)
	}
	m.metrics.sentServices.Collect(ch)
	m.metrics.sentBytes.Collect(ch)
}
