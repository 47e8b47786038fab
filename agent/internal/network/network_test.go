package network

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/agent/internal/network/dns"
	"github.com/berthd/berth/agent/internal/network/netns"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/testkit/netnstest"
	"github.com/berthd/berth/internal/testkit/suite"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const outside = netns.Namespace("/run/netns/outside")

// host is a simulated node with the real CNI plugins.
type host struct {
	*testing.T
	cfg     Config
	hook    *Hook
	node    *berthv1.Node
	tasks   []*hook.Task
	standby StandbyConfig
	chassis Chassis
}

// onHost runs test, tears every allocation down twice, and checks for leaks.
func onHost(t *testing.T, cfg Config, test func(*host)) {
	netnstest.NeedCNI(t)
	t.Parallel()
	if !netnstest.Enter(t) {
		return
	}
	cfg.CNIConfigDir = t.TempDir()
	h := &host{T: t, cfg: cfg, node: &berthv1.Node{Address: netnstest.Address, BootId: "first"}}
	h.restart()
	test(h)
	for _, task := range append(h.tasks, h.tasks...) {
		h.teardown(task)
	}
	h.want(netnstest.Leaks(t), "")
	h.want(h.sh("ss -Hlntu 'sport = 53' | grep -v 127.0.0.53: || true"), "")
}

// Lookup implements dns.Catalog: every service has one instance on the node.
func (h *host) Lookup(context.Context, *berthv1.Topic) (*berthv1.Known, error) {
	return &berthv1.Known{Instances: []*berthv1.ServiceInstance{{Address: h.node.GetAddress(), Ready: true}}}, nil
}

func (h *host) restart() {
	if h.hook != nil {
		h.check(h.hook.Close())
	}
	var err error
	h.hook, err = New(h.cfg, dns.New(dns.Config{Catalog: h, Log: slog.New(slog.DiscardHandler)}))
	h.check(err)
	h.hook.ConfigureStandby(h.standby)
	h.check(h.hook.EnableTenantNetworks(h.chassis, h.hook.names))
}

func (h *host) check(err error) {
	h.Helper()
	if err != nil {
		h.Fatal(err)
	}
}

func (h *host) want(got, want string) {
	h.Helper()
	if got != want {
		h.Errorf("got %q, want %q", got, want)
	}
}

func (h *host) sh(script string) string { h.Helper(); return netnstest.Shell(h, script) }

// task returns a container task in a new allocation.
func (h *host) task(n *berthv1.Network, ports ...*berthv1.PortGrant) *hook.Task {
	t := &hook.Task{
		Alloc: hook.Alloc{
			ID: fmt.Sprint("a", len(h.tasks)), StateDir: h.TempDir() + "/network", Node: h.node,
			Assigned: &berthv1.Alloc{Namespace: "default", Group: "Web_App"}, Group: &berthv1.Group{Network: n},
		},
		Driver:   drivers.Info{Capabilities: []drivers.Capability{drivers.CapNetwork, drivers.CapRootFS}},
		Resolved: &drivers.Task{Ports: ports},
		Expand:   func(_, text string) (string, error) { return text, nil },
		Event:    func(kind, message string) { h.Errorf("event %s: %s", kind, message) },
		Fault:    func(string) error { return nil },
	}
	h.tasks = append(h.tasks, t)
	return t
}

func mode(name string) *berthv1.Network { return &berthv1.Network{Mode: name} }

func (h *host) setup(t *hook.Task) netns.Namespace {
	h.Helper()
	r, err := h.hook.Setup(h.Context(), t)
	h.check(err)
	return netns.Namespace(r.Network.Namespace)
}

func (h *host) fails(t *hook.Task, kind problem.Kind, message string) {
	h.Helper()
	if _, err := h.hook.Setup(h.Context(), t); problem.KindOf(err) != kind || !strings.Contains(err.Error(), message) {
		h.Errorf("got %v (%s), want %s: %s", err, problem.KindOf(err), kind, message)
	}
}

// teardown passes only what the runner knows about an orphan.
func (h *host) teardown(t *hook.Task) {
	h.Helper()
	h.check(h.hook.Teardown(h.Context(), &hook.Alloc{ID: t.ID, StateDir: t.StateDir}))
}

// serve listens in ns, and replies with the client's address.
func (h *host) serve(ns netns.Namespace, address string) {
	h.Helper()
	var l net.Listener
	h.check(ns.Do(func() (err error) { l, err = net.Listen("tcp", address); return err }))
	h.Cleanup(func() { l.Close() })
	go func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			fmt.Fprint(c, c.RemoteAddr().(*net.TCPAddr).IP)
			c.Close()
		}
	}()
}

func (h *host) get(from netns.Namespace, address string) string {
	ctx, cancel := context.WithTimeout(h.Context(), 20*time.Second)
	defer cancel()
	c, err := from.Dial(ctx, "tcp", address)
	if err != nil {
		h.Log(err)
		return "unreachable"
	}
	defer c.Close()
	b, _ := io.ReadAll(c)
	return string(b)
}

// resolve looks names up with the C library and the allocation's files.
func (h *host) resolve(t *hook.Task, names string) string {
	enter := ""
	if ns := netns.Of(t.ID); ns.Exists() {
		enter = "nsenter --net=" + string(ns)
	}
	return h.sh(fmt.Sprintf(`%s unshare -m sh -c 'for f in hosts resolv.conf; do mount --bind %s/$f /etc/$f; done
		for n in %s; do getent hosts $n || echo none; done' | cut -d' ' -f1 | xargs`, enter, t.StateDir, names))
}

func (h *host) defineCNI(name, plugins string) {
	text := fmt.Sprintf(`{"cniVersion": "0.4.0", "name": %q, "plugins": [%s]}`, name, plugins)
	h.check(os.WriteFile(filepath.Join(h.cfg.CNIConfigDir, name+".conflist"), []byte(text), 0o600))
}

const macvlan = `{"type": "macvlan", "master": "uplink", "ipam":
	{"type": "host-local", "dataDir": "/run/berth/bridges", "subnet": "192.0.2.0/24", "rangeStart": "192.0.2.100"}}`

var httpPort = &berthv1.PortGrant{Port: 25000, To: 80}

func TestBridge(t *testing.T) {
	onHost(t, Config{Subnet6: "fd00:b::/64"}, func(h *host) {
		h.sh("iptables -P FORWARD DROP; ip6tables -P FORWARD DROP; ip link set uplink mtu 1400")
		web, client := h.setup(h.task(mode("bridge"), httpPort)), h.setup(h.task(mode("bridge")))
		h.serve(web, ":80")
		h.serve(outside, ":443")
		h.want(h.get(outside, "192.0.2.10:25000"), "192.0.2.1")
		h.want(h.get(outside, "[2001:db8::10]:25000"), "2001:db8::1")
		h.want(h.get("", "192.0.2.10:25000"), "192.0.2.10")
		h.want(h.get("", "127.0.0.1:25000"), "10.212.0.1")
		for _, from := range []netns.Namespace{web, client} { // hairpin
			h.want(h.get(from, "192.0.2.10:25000"), "10.212.0.1")
			h.want(h.get(from, "[2001:db8::10]:25000"), "fd00:b::1")
		}
		h.want(h.get(client, "10.212.0.2:80"), "10.212.0.3")
		h.want(h.get(client, "192.0.2.1:443"), netnstest.Address)
		h.want(h.get(client, "[2001:db8::1]:443"), netnstest.Address6)
		h.want(h.sh("nsenter --net="+string(web)+" ip link show eth0 | grep -o 'mtu [0-9]*'"), "mtu 1400")
		h.teardown(h.tasks[0])
		h.want(h.get(outside, "192.0.2.10:25000"), "unreachable")
		h.want(h.get(client, "192.0.2.1:443"), netnstest.Address)
	})
}

func TestLoopbackNode(t *testing.T) {
	onHost(t, Config{}, func(h *host) {
		h.node.Address = "127.0.0.1"
		task := h.task(mode("bridge"), httpPort)
		ns := h.setup(task)
		h.serve(ns, ":80")
		h.want(h.get("", "127.0.0.1:25000"), "10.212.0.1")
		h.want(h.get(ns, h.resolve(task, "web")+":25000"), "10.212.0.1")
		h.want(h.get(outside, "192.0.2.10:25000"), "unreachable")
	})
}

func TestNamesResolveInEveryMode(t *testing.T) {
	onHost(t, Config{}, func(h *host) {
		h.defineCNI("lan", macvlan)
		for _, n := range []*berthv1.Network{nil, mode("host"), mode("bridge"), mode("none"), mode("cni/lan")} {
			task := h.task(n)
			h.setup(task)
			h.want(h.resolve(task, "db.default.berth db www.example a.b.invalid"), "192.0.2.10 192.0.2.10 192.0.2.1 none")
		}
		h.want(h.resolve(h.tasks[4], "web-app-0"), "192.0.2.100")
		h.serve(outside, ":443")
		h.want(h.get(netns.Of("a3"), "192.0.2.1:443"), "unreachable")

		server := h.task(mode("bridge"), &berthv1.PortGrant{Port: 25053, To: 53})
		h.check(h.setup(server).Do(func() error { netnstest.ServeDNS(h, ":53", "192.0.2.99"); return nil }))
		client := h.task(&berthv1.Network{Mode: "bridge", Dns: &berthv1.NetworkDNS{Servers: []string{"192.0.2.10:25053"}}})
		h.setup(client)
		h.want(h.resolve(client, "www.example"), "192.0.2.99") // through a mapped UDP port
		h.want(h.resolve(server, "db www.example"), "192.0.2.10 192.0.2.1")
	})
}

func TestCustomDNSAcrossRestart(t *testing.T) {
	onHost(t, Config{}, func(h *host) {
		h.check(outside.Do(func() error { netnstest.ServeDNS(h, "192.0.2.1:53", "192.0.2.99"); return nil }))
		task := h.task(&berthv1.Network{
			Mode: "bridge", Hostname: "shop", ExtraHosts: map[string]string{"legacy": "192.0.2.7"},
			Dns: &berthv1.NetworkDNS{Servers: []string{"192.0.2.1:54", "192.0.2.1"}, Searches: []string{"example"}, Options: []string{"use-vc"}},
		})
		h.setup(task)
		const names, all = "shop legacy www db.default.berth.", "10.212.0.2 192.0.2.7 192.0.2.99 192.0.2.10"
		h.want(h.resolve(task, names), all)
		h.restart()
		h.want(h.resolve(task, names), "10.212.0.2 192.0.2.7 192.0.2.99 none")
		h.check(h.hook.Recover(h.Context(), task))
		h.want(h.resolve(task, names), all)
		h.setup(task) // a task restart keeps the address
		h.want(h.resolve(task, names), all)
	})
}

func TestBandwidth(t *testing.T) {
	onHost(t, Config{}, func(h *host) {
		h.setup(h.task(&berthv1.Network{Mode: "bridge", IngressMbit: 8, EgressMbit: 20}))
		h.want(h.sh(`tc qdisc | sed -nE 's/.*tbf.* dev (veth|bwp).* rate (\w+).*/\1 \2/p' | xargs`), "veth 8Mbit bwp 20Mbit")
	})
}

// The subnet has one address, so any leak makes the next Setup fail.
func TestCrashAndReboot(t *testing.T) {
	onHost(t, Config{Subnet: "10.9.0.0/30"}, func(h *host) {
		task := h.task(mode("bridge"), httpPort)
		crashing := *task
		crashing.Fault = func(string) error { return errors.New("crash") }
		h.fails(&crashing, problem.Internal, "crash")
		h.restart()
		ns := h.setup(task)
		for _, loss := range []string{"true", "rm -r /run/berth"} { // /run on disk, then on tmpfs
			h.restart()
			// The unmount is lazy, because the DNS standby process opens the namespace when it takes over.
			h.sh("nsenter --net=" + string(ns) + " ip link del eth0; umount -l /run/berth/netns/*; ip link del berth0")
			h.sh("iptables -F; iptables -t nat -F; iptables -t nat -X; " + loss)
			h.node.BootId = loss
			h.serve(h.setup(task), ":80")
			h.want(h.get(outside, "192.0.2.10:25000"), "192.0.2.1")
		}
		second := h.task(mode("bridge"))
		h.fails(second, problem.Unavailable, "no free address in [10.9.0.0/30]")
		h.teardown(task)
		h.setup(second)

		h.cfg.Subnet = "10.10.0.0/24"
		h.restart()
		h.fails(task, problem.Unsupported, "berth0 already exists with other settings")
		h.teardown(second)
		h.setup(task)
	})
}

func TestSetupErrors(t *testing.T) {
	onHost(t, Config{Subnet: "192.0.2.128/25"}, func(h *host) {
		h.defineCNI("lan", macvlan)
		h.defineCNI("broken", macvlan+`, {"type": "portmap", "markMasqBit": 99}`)
		h.defineCNI("exotic", `{"type": "exotic"}`)
		h.defineCNI("syntax", "{")
		h.fails(h.task(mode("bridge")), problem.Unsupported, "overlaps the node's route to 192.0.2.0/24")
		h.fails(h.task(mode("cni/syntax")), problem.Unsupported, "syntax.conflist: invalid character")
		h.fails(h.task(mode("cni/exotic")), problem.Unsupported, "plugin exotic is not installed")
		h.fails(h.task(mode("cni/broken")), problem.Internal, "MasqMarkBit")
		h.fails(h.task(&berthv1.Network{Mode: "cni/lan", EgressMbit: 1}), problem.Unsupported, "cannot limit bandwidth")
		h.fails(h.task(&berthv1.Network{Hostname: "a\nb"}), problem.Invalid, "invalid hostname")
		plugin := h.task(mode("none"))
		plugin.Driver = drivers.Info{Name: "old"}
		h.fails(plugin, problem.Unsupported, `driver "old"`)
		h.want(netnstest.Leaks(h), "")
		h.want(h.hook.Attributes()["network.cni.lan"], "ready")

		h.cfg.CNIPath = []string{h.TempDir()}
		h.restart()
		h.fails(h.task(mode("bridge")), problem.Unsupported, "apt install containernetworking-plugins")
	})
}

func TestConcurrentAllocations(t *testing.T) {
	onHost(t, Config{}, func(h *host) {
		var wg sync.WaitGroup
		for i := range suite.Size(4, 50) {
			task := h.task(mode("bridge"), &berthv1.PortGrant{Port: uint32(25000 + i)})
			wg.Go(func() {
				_, err := h.hook.Setup(h.Context(), task)
				if err := errors.Join(err, h.hook.Teardown(h.Context(), &task.Alloc)); err != nil {
					h.Error(err)
				}
			})
		}
		wg.Wait()
	})
}

func TestInvalidConfig(t *testing.T) {
	for _, cfg := range []Config{{Bridge: "a b"}, {Subnet: "10.0.0.0"}, {Subnet: "10.0.0.0/31"}, {Subnet: "fd00::/8"}, {Subnet: "127.0.0.0/8"}, {Subnet6: "10.0.0.0/8"}} {
		if _, err := New(cfg, nil); !problem.Is(err, problem.Invalid) {
			t.Errorf("%+v: %v", cfg, err)
		}
	}
}

func FuzzResolvConf(f *testing.F) {
	f.Add("# comment\nnameserver 192.0.2.1 ; x\nnameserver fe80::1%eth0\ndomain a\nsearch b . c\noptions ndots:2\n")
	f.Fuzz(func(t *testing.T, text string) {
		once := parseResolvConf(text).String()
		if twice := parseResolvConf(once).String(); twice != once {
			t.Errorf("%q became %q", once, twice)
		}
	})
}
