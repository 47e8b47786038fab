package balancer

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// handMesh is what an operator would write for each of two proxies with mutual TLS, without a policy.
const handMesh = `
global
  nbthread 1
defaults
  mode http
  timeout connect 2s
  timeout client 5m
  timeout server 1m
listen proxy
  bind %s
  server next %s
`

// BenchmarkMeshLatency alternates between requests that go directly to a service, through two sidecars,
// and through two hand-configured HAProxies. It reports the medians of the latency that each pair adds.
// Sidecars use fixed ports, so hack/bench runs it in a network namespace.
func BenchmarkMeshLatency(b *testing.B) {
	if interfaces, _ := net.Interfaces(); slices.ContainsFunc(interfaces, func(i net.Interface) bool { return i.Flags&net.FlagUp != 0 && i.Flags&net.FlagLoopback == 0 }) {
		b.Skip("needs a network namespace with only loopback; run make bench")
	}
	l := newMeshLab(b)
	l.m.sidecarReportInterval = sidecarReportInterval
	start := func(config string, svid *berthv1.SVID) {
		dir := b.TempDir()
		for name, text := range map[string]string{"cfg": config, "svid.pem": svid.GetChain() + svid.GetKey(), "ca.pem": svid.GetBundle()} {
			check(b, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
		}
		runHAProxy(b, dir, filepath.Join(dir, "stdout"), "-db", "-f", "cfg")
	}
	const mutual = " ssl crt svid.pem ca-file ca.pem verify required"
	start(fmt.Sprintf(instancesConfig, l.address), nil)
	start(fmt.Sprintf(handMesh, l.at(8082)+mutual, l.at(9001)), l.ca.issue("/api", time.Hour, "api"))
	start(fmt.Sprintf(handMesh, l.at(8081), l.at(8082)+mutual+" verifyhost api.default.berth"), l.ca.issue("/web", time.Hour))
	l.policy("api", &berthv1.ServicePolicy{Rules: []*berthv1.ServiceRule{{Job: "web", Methods: []string{"GET"}, Paths: []string{"/"}}}})
	l.route("api", "", l.callee("api", "http", &berthv1.ServiceInstance{AllocId: "api", Port: 9001}))
	l.caller("api:http")

	var clients []keepAlive
	for _, address := range []string{l.at(9001), l.at(8081), upstreamAt(0)} {
		l.eventually("the service answers", func() bool { return l.get("http://"+address).body == "ok" })
		conn, err := net.Dial("tcp", address)
		check(b, err)
		defer conn.Close()
		clients = append(clients, newKeepAlive(conn))
	}
	samples := make([][]time.Duration, len(clients))
	for b.Loop() {
		for i, c := range clients {
			for range 100 {
				began := time.Now()
				if _, body, err := c.get(); body != "ok" {
					b.Fatalf("client %d: %q, %v", i, body, err)
				}
				samples[i] = append(samples[i], time.Since(began))
			}
		}
	}
	median := func(i int) float64 {
		slices.Sort(samples[i])
		return samples[i][len(samples[i])/2].Seconds() * 1e6
	}
	hand, mesh := median(1)-median(0), median(2)-median(0)
	b.ReportMetric(mesh, "added-µs")
	b.ReportMetric(hand, "hand-added-µs")
	b.ReportMetric(mesh/hand, "x-hand")
}
