package balancer

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// instancesConfig answers requests at less cost than a Go server, so that the proxy is the bottleneck.
const instancesConfig = `
global
  nbthread 1
frontend instances
  mode http
  timeout client 1m
  bind %[1]s:9001,%[1]s:9002
  http-request return status 200 content-type text/plain string ok
`

// handConfig is what an operator would write for the benchmark's load balancer.
const handConfig = `
global
  nbthread 1
  maxconn 2000
defaults
  mode http
  timeout connect 2s
  timeout client 5m
  timeout server 1m
frontend www
  bind %[1]s:8081
  default_backend web
backend web
  balance roundrobin
  option redispatch
  retry-on conn-failure empty-response
  http-request disable-l7-retry if METH_POST
  http-request set-header x-forwarded-for %%[src]
  http-request set-header x-forwarded-proto http
  server a %[1]s:9001
  server b %[1]s:9002
`

var wrkRate = regexp.MustCompile(`Requests/sec:\s+([\d.]+)`)

// BenchmarkRequestRate alternates between a replica and a hand-configured HAProxy, and reports medians.
func BenchmarkRequestRate(b *testing.B) { compareRates(b, `{'service': 'web'}`, handConfig) }

// BenchmarkRoutedRate is like BenchmarkRequestRate, for requests that pass ten other routes.
func BenchmarkRoutedRate(b *testing.B) {
	var routes, rules strings.Builder
	for i := range 10 {
		fmt.Fprintf(&routes, `{'host': 's%d.test', 'service': 'web'}, `, i)
		fmt.Fprintf(&rules, "use_backend web if { hdr(host) -i s%d.test }\n  ", i)
	}
	compareRates(b, routes.String()+`{'service': 'web'}`, strings.Replace(handConfig, "default_backend", rules.String()+"default_backend", 1))
}

func compareRates(b *testing.B, routes, baseline string) {
	wrk, err := exec.LookPath("wrk")
	if err != nil {
		b.Skip("wrk is not installed")
	}
	l := newLab(b)
	l.reportInterval = reportInterval
	for _, config := range []string{instancesConfig, baseline} {
		dir := b.TempDir()
		check(b, os.WriteFile(filepath.Join(dir, "cfg"), fmt.Appendf(nil, config, l.address), 0o600))
		runHAProxy(b, dir, filepath.Join(dir, "stdout"), "-db", "-f", "cfg")
	}
	l.serve("web", &berthv1.ServiceInstance{AllocId: "a", Address: l.address, Port: 9001, Ready: true},
		&berthv1.ServiceInstance{AllocId: "b", Address: l.address, Port: 9002, Ready: true})
	l.routes("%s", routes)
	l.start()
	l.eventually("both proxies answer", func() bool { return l.get("/").body == "ok" && l.get("http://"+l.at(8081)).body == "ok" })
	rate := func(port int) float64 {
		out, err := exec.Command(wrk, "-t1", "-c64", "-d1s", "http://"+l.at(port)+"/").CombinedOutput()
		m := wrkRate.FindSubmatch(out)
		if err != nil || m == nil || regexp.MustCompile("Non-2xx|Socket errors").Match(out) {
			b.Fatalf("wrk: %v\n%s", err, out)
		}
		perSecond, _ := strconv.ParseFloat(string(m[1]), 64)
		return perSecond
	}
	var rates, ratios []float64
	for b.Loop() {
		ours, hand := rate(8080), rate(8081)
		rates, ratios = append(rates, ours), append(ratios, ours/hand)
	}
	slices.Sort(rates)
	slices.Sort(ratios)
	b.ReportMetric(rates[len(rates)/2], "requests/s")
	b.ReportMetric(ratios[len(ratios)/2], "x-hand")
}
