package peering

import (
	"fmt"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/berthd/berth/internal/traffic/traffickind"
	"github.com/berthd/berth/server/internal/traffic/peerroutes"
)

const fanoutPeers = 20

// fanout is a cluster that exports services to 20 peers.
type fanout struct {
	*cluster
	peers []*cluster
	// changes is the number of calls of changeOne.
	changes int
}

func newFanout(t testing.TB, services int) *fanout {
	idle := func(m *Manager) { m.timing.ping = 2 * time.Second }
	f := &fanout{cluster: newCluster(t, "hub", idle)}
	for i := range services {
		f.export(fmt.Sprint("s", i), "http", "*")
	}
	for i := range fanoutPeers {
		p := newCluster(t, fmt.Sprint("r", i), idle)
		p.must(p.join(f.token(p.cfg.Region).GetSecret()))
		f.peers = append(f.peers, p)
	}
	f.changeOne() // it follows everything else on each link
	for _, p := range f.peers {
		p.await("hub", stateConnected, "")
		p.eventually("all services", func() bool { return int(p.describeAll()[0].GetImports()) == services })
	}
	return f
}

// changeOne changes a service, and waits until all peers have stored that.
func (f *fanout) changeOne() {
	f.changes++
	protocol := []string{"http", "tcp"}[f.changes%2]
	f.export("s0", protocol, "*")
	for _, p := range f.peers {
		p.eventually("the change", func() bool {
			return traffickind.ImportOf(p.store.View().Resource(peerroutes.ImportRef("hub", "default", "s0"))).GetService().GetProtocol() == protocol
		})
	}
}

// totals returns the services and bytes sent, and the peers' log entries.
func (f *fanout) totals() (services, bytes, entries float64) {
	sum := func(counter *prometheus.CounterVec) (n float64) {
		registry := prometheus.NewRegistry()
		registry.MustRegister(counter)
		families, err := registry.Gather()
		f.must(err)
		for _, m := range families[0].GetMetric() {
			n += m.GetCounter().GetValue()
		}
		return n
	}
	for _, p := range f.peers {
		entries += float64(p.store.Revision())
	}
	return sum(f.metrics.sentServices), sum(f.metrics.sentBytes), entries
}

func TestOneChangeSendsOnlyThatChange(t *testing.T) {
	f := newFanout(t, 30)
	services, bytes, entries := f.totals()
	f.changeOne()
	s, b, e := f.totals()
	if s-services != fanoutPeers || e-entries != fanoutPeers || b-bytes > 32*fanoutPeers {
		t.Errorf("one change sent %v services in %v bytes, and caused %v log entries, in %d peers", s-services, b-bytes, e-entries, fanoutPeers)
	}
}

// BenchmarkExportChange measures the time until 20 peers have stored a change. A peer accepts 50 changes a
// second after a burst of about 900.
func BenchmarkExportChange(b *testing.B) {
	f := newFanout(b, 100)
	services, bytes, entries := f.totals()
	for b.Loop() {
		f.changeOne()
	}
	s, sent, e := f.totals()
	n := float64(b.N * fanoutPeers)
	b.ReportMetric((s-services)/n, "services-per-peer")
	b.ReportMetric((e-entries)/n, "entries-per-peer")
	b.ReportMetric((sent-bytes)/n, "bytes-per-peer")
	b.ReportMetric(bytes/fanoutPeers, "initial-bytes-per-peer")
}
