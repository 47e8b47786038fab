package udp

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/berthd/berth/agent/internal/core/discovery"
	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/agent/internal/core/resources"
	"github.com/berthd/berth/agent/internal/traffic/udp/relay"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/engine/haproxy"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/testkit/netnstest"
	"github.com/berthd/berth/internal/traffic/traffickind"
	"github.com/berthd/berth/jobspec"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	front4, front6 = "127.0.0.100:53", "[::1]:53"
	toDNS          = `"routes": [{"service": "dns"}]`
)

// lab runs the hook and a relay in the test's own network namespace. The tests act as the servers.
type lab struct {
	*testing.T
	*Hook
	dir       string
	cache     *resources.Cache
	stopAgent func()
	held      atomic.Uint32
}

type noStore struct{}

func (noStore) Resources() ([]*berthv1.Resource, bool, error)                   { return nil, true, nil }
func (noStore) SaveResources([]*berthv1.Resource, []*berthv1.ResourceRef) error { return nil }

func inLab(t *testing.T, listener string, test func(*lab)) {
	if !netnstest.Enter(t) {
		return
	}
	netnstest.Shell(t, "ip link set lo up mtu 1280")
	l := &lab{T: t, dir: t.TempDir()}
	l.cache, _ = resources.Load(noStore{})
	t.Chdir(l.dir)
	done := make(chan error)
	go func() { done <- relay.Run(t.Context(), ".", io.Discard) }()
	t.Cleanup(func() { l.must(<-done) })
	l.declare(listener)
	l.startAgent()
	test(l)
}

func (l *lab) must(err error) {
	if l.Helper(); err != nil {
		l.Fatal(err)
	}
}

func (l *lab) eventually(what string, done func() bool) {
	l.Helper()
	if !delay.Poll(l.Context(), time.Minute, func() bool { l.replica("replica").requestSync(); return done() }) {
		l.Fatal("timed out waiting until ", what)
	}
}

func (l *lab) declare(listener string) {
	spec := &berthv1.LoadBalancer{}
	l.must(protojson.Unmarshal([]byte(`{"listeners": [{"name": "u", "port": 53, "protocol": "udp", `+listener+`}]}`), spec))
	jobspec.ApplyDefaults(spec)
	l.must(traffickind.LoadBalancer.Validate(spec))
	status := &berthv1.LoadBalancerStatus{Announced: &berthv1.AnnouncedAddress{Address: "127.0.0.100", Ipv6Address: "::1"}}
	l.must(l.cache.Apply(&berthv1.ResourceUpdate{Resources: []*berthv1.Resource{{
		Kind: "load_balancer", Namespace: "default", Name: "www", Spec: resource.Encode(spec), Status: &berthv1.ResourceStatus{Details: resource.Encode(status)},
	}}}))
}

func (l *lab) startAgent() {
	ctx, cancel := context.WithCancel(l.Context())
	var wg sync.WaitGroup
	l.stopAgent = func() { cancel(); wg.Wait() }
	l.Cleanup(l.stopAgent)
	l.Hook = &Hook{Resources: l.cache, Catalog: discovery.New(), Node: func() *berthv1.Node { return nil }, Submit: func(r *berthv1.UsageReport, _ bool) {
		l.held.Add(r.GetTraffic()[0].GetHeld())
	}}
	l.must(l.Recover(ctx, &hook.Task{
		Alloc: hook.Alloc{ID: "replica", Job: &berthv1.Job{Namespace: "default", Owner: "load_balancer/www"}},
		Spec:  &berthv1.Task{Name: haproxy.RelayTaskName}, Resolved: &drivers.Task{Dirs: drivers.Dirs{Secrets: l.dir}},
		Go: func(f func(context.Context)) { wg.Go(func() { f(ctx) }) }, Wake: func() {},
	}))
	l.settle()
}

// settle waits for a report that was requested after the call.
func (l *lab) settle() {
	for range 2 {
		last := &l.replica("replica").last
		last.Store(nil)
		l.eventually("the relay answers", func() bool { return last.Load() != nil })
	}
}

// serve sets the instances by their ports, which are also their allocations' IDs. Negative ones are not ready.
func (l *lab) serve(ports ...int) {
	k := &berthv1.Known{Topic: berthv1.ServiceTopic("default", "dns")}
	for _, port := range ports {
		number := uint32(max(port, -port))
		k.Instances = append(k.Instances, &berthv1.ServiceInstance{Namespace: "default", Service: "dns", AllocId: fmt.Sprint(number), Address: "127.0.0.1", Port: number, Ready: port > 0})
	}
	l.Catalog.Know(k)
	l.settle()
}

// echo starts servers that append their port and the flow's port to each datagram.
func (l *lab) echo(ports ...int) {
	for _, port := range ports {
		c := l.listen(fmt.Sprint("127.0.0.1:", port))
		go func() {
			for b := make([]byte, 1<<16); ; {
				n, from, err := c.ReadFromUDPAddrPort(b)
				if err != nil {
					return
				}
				c.WriteToUDPAddrPort(fmt.Append(b[:n], port, from.Port()), from)
			}
		}()
	}
}

func (l *lab) listen(address string) *net.UDPConn {
	c, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.MustParseAddrPort(address)))
	l.must(err)
	l.Cleanup(func() { c.Close() })
	return c
}

func (l *lab) dial(address string) net.Conn {
	c, err := net.Dial("udp", address)
	l.must(err)
	l.Cleanup(func() { c.Close() })
	return c
}

// ask sends one datagram, and returns what the server appended.
func (l *lab) ask(c net.Conn, size int) string {
	l.Helper()
	sent := strings.Repeat("x", size)
	io.WriteString(c, sent)
	answer, ok := strings.CutPrefix(l.read(c), sent)
	if !ok {
		l.Fatalf("a datagram of %d bytes was truncated", size)
	}
	return answer
}

func (l *lab) read(c net.Conn) string {
	l.Helper()
	b := make([]byte, 1<<16)
	c.SetReadDeadline(time.Now().Add(time.Minute))
	n, err := c.Read(b)
	l.must(err)
	return string(b[:n])
}

func TestFlowsSurviveChangesAndFollowTheirInstance(t *testing.T) {
	inLab(t, toDNS, func(l *lab) {
		l.echo(1, 2, 3)
		l.serve(1, 2, -3)
		flows, count := map[net.Conn]string{}, map[byte]int{}
		for _, front := range []string{front4, front4, front4, front6, front6, front6} {
			c := l.dial(front)
			flows[c] = l.ask(c, 1)
			count[flows[c][0]]++
		}
		if count['1'] != 3 || count['2'] != 3 {
			t.Fatal(flows)
		}
		// Each change is followed by datagrams of another size.
		for i, change := range []func(){l.stopAgent, l.startAgent, func() { l.serve(1, 2, 3) }, func() { l.declare(toDNS + `, "idle_timeout": "3600s"`); l.settle() }} {
			change()
			for c, want := range flows {
				if got := l.ask(c, []int{0, 1400, 9000, 65500}[i]); got != want {
					t.Fatalf("change %d turned flow %q into %q", i, want, got)
				}
			}
		}
		l.serve(-1, 2, 3)
		for c, before := range flows {
			if got := l.ask(c, 1); got[0] == '1' || before[0] == '2' && got != before {
				t.Errorf("flow %q became %q", before, got)
			}
		}
		l.must(l.Withdraw(t.Context(), "1"))
		if servers := l.replica("replica").last.Load().Servers; len(servers) != 2 {
			t.Errorf("servers after the withdrawal: %v", servers)
		}
	})
}

func TestFlowsAreBoundedAndExpire(t *testing.T) {
	inLab(t, toDNS+`, "max_connections": 4`, func(l *lab) {
		flows := func() int {
			table, err := os.ReadFile("/proc/self/net/udp")
			l.must(err)
			return strings.Count(string(table), ":0001 01 ") // connected to port 1
		}
		l.echo(1)
		l.serve(1)
		netnstest.Shell(t, "echo 40000 60000 >/proc/sys/net/ipv4/ip_local_port_range")
		probe, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM, 0)
		l.must(err)
		defer unix.Close(probe)
		confined := unix.SetsockoptInt(probe, unix.SOL_IP, unix.IP_LOCAL_PORT_RANGE, 0) == nil // from Linux 6.3
		busy := l.dial(front4)
		want := l.ask(busy, 1)
		for range 100 {
			if flow := l.ask(l.dial(front4), 1); confined && flow < "1 45000" {
				t.Fatalf("flow %q has a port in the first quarter of the range", flow)
			}
			if l.ask(busy, 1) != want {
				t.Fatal("the busy flow was evicted")
			}
		}
		if n := flows(); n != 4 {
			t.Errorf("%d flows, want 4", n)
		}
		l.declare(toDNS + `, "idle_timeout": "0.01s"`)
		l.eventually("the flows expire", func() bool { return flows() == 0 })
	})
}

func TestAllowFromAppliesToOpenFlows(t *testing.T) {
	inLab(t, toDNS, func(l *lab) {
		server, refused := l.listen("127.0.0.1:1"), l.dial(front4)
		l.serve(1)
		io.WriteString(refused, "before")
		l.read(server)
		l.declare(toDNS + `, "allow_from": ["127.0.0.7"]`)
		l.settle()
		io.WriteString(refused, "refused")
		l.listen("127.0.0.7:0").WriteTo([]byte("allowed"), refused.RemoteAddr())
		if got := l.read(server); got != "allowed" {
			t.Errorf("the server received %q", got)
		}
	})
}

func TestFlowsLeaveAClosedPort(t *testing.T) {
	inLab(t, `"routes": [{"backends": [{"addresses": ["192.0.2.1:9"], "weight": 1000}, {"service": "dns"}]}]`, func(l *lab) {
		netnstest.Shell(t, "ip address add 192.0.2.1/32 dev lo")
		l.echo(1)
		l.serve(1)
		c := l.dial(front4)
		for range 10 {
			io.WriteString(c, "x")
			l.settle()
		}
		if got := l.read(c); !strings.HasPrefix(got, "x1 ") {
			t.Error(got)
		}
	})
}

func TestPortConflictIsReportedUntilItEnds(t *testing.T) {
	inLab(t, toDNS, func(l *lab) {
		other, problem := l.listen(front4), &l.replica("replica").unreported
		l.serve()
		l.eventually("the conflict is reported", func() bool { p := problem.Load(); return p != nil && strings.Contains(*p, "listens on "+front4) })
		other.Close()
		l.eventually("the conflict ends", func() bool { return *problem.Load() == "" })
	})
}

func TestTrafficIsReported(t *testing.T) {
	inLab(t, toDNS, func(l *lab) {
		l.serve()
		io.WriteString(l.dial(front4), "x")
		l.eventually("a datagram asks for an instance", func() bool { return l.held.Load() > 0 })

		l.declare(toDNS + `}, {"name": "t", "port": 53, "protocol": "tcp", ` + toDNS)
		l.echo(1)
		l.serve(1)
		for range 3 {
			l.ask(l.dial(front6), 1)
		}
		l.settle()
		l.settle() // a report is counted after it is stored
		tcp := &berthv1.ServiceTraffic{ReplicaId: "replica", Service: "dns", Requests: 10, Instances: []*berthv1.InstanceTraffic{{AllocId: "1", Requests: 10}}}
		if l.SubmitWithFlows(&berthv1.UsageReport{Traffic: []*berthv1.ServiceTraffic{tcp}}, false); tcp.GetRequests() != 13 || tcp.GetInstances()[0].GetRequests() != 13 {
			t.Errorf("10 connections and 3 flows: %v", tcp)
		}
	})
}
