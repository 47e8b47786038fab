package sites

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/berthd/berth/internal/network/networkkind"
)

var (
	sessionMetric   = prometheus.NewDesc("berth_bgp_session_up", "1 while the node's session with a neighbor is established.", []string{"bgp", "neighbor"}, nil)
	receivedMetric  = prometheus.NewDesc("berth_bgp_received_routes", "Routes that a neighbor announces, by whether they are accepted or ignored.", []string{"bgp", "neighbor", "result"}, nil)
	announcedMetric = prometheus.NewDesc("berth_bgp_announced_routes", "Routes that the node announces.", []string{"bgp"}, nil)

	resolverMetric    = prometheus.NewDesc("berth_machine_dns_up", "1 while the node serves DNS to the machines of a network.", []string{"namespace", "network"}, nil)
	tunnelMetric      = prometheus.NewDesc("berth_vpn_up", "1 while the tunnel is established.", []string{"namespace", "vpn"}, nil)
	tunnelBytesMetric = prometheus.NewDesc("berth_vpn_bytes_total", "Bytes that the tunnel's end has received from and sent to the external network.", []string{"namespace", "vpn", "direction"}, nil)

	translatorMetric      = prometheus.NewDesc("berth_nat64_up", "1 while the NAT64 gateway runs.", []string{"namespace", "nat64"}, nil)
	translatorBytesMetric = prometheus.NewDesc("berth_nat64_bytes_total", "Bytes that the translator has received and sent.", []string{"namespace", "nat64", "direction"}, nil)
)

// Describe implements prometheus.Collector.
func (*Manager) Describe(ch chan<- *prometheus.Desc) {
	for _, desc := range []*prometheus.Desc{sessionMetric, receivedMetric, announcedMetric, tunnelMetric, tunnelBytesMetric, translatorMetric, translatorBytesMetric, resolverMetric} {
		ch <- desc
	}
}

// Collect implements prometheus.Collector.
func (m *Manager) Collect(ch chan<- prometheus.Metric) {
	m.mu.Lock()
	defer m.mu.Unlock()
	gauge := func(desc *prometheus.Desc, value float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, value, labels...)
	}
	one := map[bool]float64{true: 1}
	for n, s := range m.states {
		up, bytes := tunnelMetric, tunnelBytesMetric
		switch n.kind {
		case networkkind.TrafficMirror.Name: // its status has the state
			continue
		case networkkind.BGP.Name:
			gauge(announcedMetric, float64(s.announced), n.Name)
			for _, session := range s.report.GetSessions() {
				gauge(sessionMetric, one[session.GetUp()], n.Name, session.GetNeighbor())
				gauge(receivedMetric, float64(session.GetAccepted()), n.Name, session.GetNeighbor(), "accepted")
				gauge(receivedMetric, float64(session.GetIgnored()), n.Name, session.GetNeighbor(), "ignored")
			}
			continue
		case networkkind.Network.Name:
			gauge(resolverMetric, one[s.report.GetUp()], n.Namespace, n.Name)
			continue
		case networkkind.NAT64.Name:
			up, bytes = translatorMetric, translatorBytesMetric
		}
		gauge(up, one[s.report.GetUp()], n.Namespace, n.Name)
		if s.received+s.sent > 0 { // unknown until the first check
			ch <- prometheus.MustNewConstMetric(bytes, prometheus.CounterValue, float64(s.received), n.Namespace, n.Name, "received")
			ch <- prometheus.MustNewConstMetric(bytes, prometheus.CounterValue, float64(s.sent), n.Namespace, n.Name, "sent")
		}
	}
}
