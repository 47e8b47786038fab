package conductor

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/agent/internal/metal/bmc"
	"github.com/berthd/berth/agent/internal/metal/netboot"
	"github.com/berthd/berth/agent/internal/metal/order"
	"github.com/berthd/berth/internal/lib/delay"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newFiles returns a boot directory that also has the cluster's images: "disk", "truncated",
// "installer" and "initrd".
func newFiles(t testing.TB, chunks int) string {
	dir := t.TempDir()
	disk := make([]byte, chunks*order.ChunkSize)
	_, _ = rand.NewChaCha8([32]byte{}).Read(disk)
	must(t, os.Mkdir(filepath.Join(dir, "amd64"), 0o700))
	for name, content := range map[string][]byte{
		"amd64/" + order.KernelFile: []byte("ramdisk"), "amd64/" + order.InitrdFile: []byte("initrd"),
		"amd64/" + order.CDLoader: []byte("grub"), "amd64/" + order.ISOLINUXLoader: make([]byte, 100), "amd64/" + order.ISOLINUXModule: []byte("ldlinux"),
		"disk": disk, "truncated": []byte("QFI\xfb\x00\x00\x00\x03"), "installer": []byte("installer"), "initrd": []byte("initrd"),
	} {
		must(t, os.WriteFile(filepath.Join(dir, name), content, 0o600))
	}
	return dir
}

// world is a provisioning network with real conductors, and simulated servers and machines.
type world struct {
	t       testing.TB
	ctx     context.Context
	stop    func()
	wg      sync.WaitGroup
	files   string
	dir     string
	servers *servers
	// client is how machines reach conductors.
	client *http.Client
	// tick is the unit of a machine's delays.
	tick time.Duration

	beforeReport, afterReport         func(*berthv1.ReportMachineRequest)
	loseServerReply, loseRamdiskReply atomic.Bool

	mu        sync.Mutex
	processes []*process
	hosts     map[string]*hardware // by BMC address
}

// process is a running conductor.
type process struct {
	*Conductor
	w              *world
	network        *netboot.Network
	plain, secure  http.Handler
	stop           context.CancelFunc
	dead, detached atomic.Bool
}

func (p *process) isolated() bool { return p.dead.Load() || p.detached.Load() }

func (p *process) crash() {
	p.dead.Store(true)
	p.stop()
}

func newWorld(t testing.TB, files string) *world {
	ctx, cancel := context.WithCancel(context.Background())
	nothing := func(*berthv1.ReportMachineRequest) {}
	w := &world{
		t: t, ctx: ctx, files: files, dir: t.TempDir(), tick: time.Second, hosts: map[string]*hardware{},
		servers: &servers{records: map[string]*record{}, lastContact: map[string]time.Time{}}, beforeReport: nothing, afterReport: nothing,
	}
	w.client, w.stop = &http.Client{Transport: w}, func() { cancel(); w.wg.Wait() }
	return w
}

// newProcess creates the conductor of host number n, with that host's data directory.
func (w *world) newProcess(n byte, change func(*Config)) *process {
	p := &process{w: w}
	cfg := Config{
		NodeID: fmt.Sprint("node", n), Dir: filepath.Join(w.dir, fmt.Sprint(n)), BootDir: w.files, Log: slog.New(slog.DiscardHandler),
		Networks: []netboot.Network{{
			Interface: "pxe0", Address: netip.PrefixFrom(netip.AddrFrom4([4]byte{192, 0, 2, n}), 24),
			First: netip.AddrFrom4([4]byte{192, 0, 2, 10 * n}), Last: netip.AddrFrom4([4]byte{192, 0, 2, 10*n + 9}),
		}},
		Servers: func() (berthv1.ConductorServiceClient, error) { return p, nil },
		Fetch: func(ctx context.Context, img *berthv1.Image, _ bool) (string, func(), error) {
			return filepath.Join(w.files, img.GetName()), func() {}, delay.Sleep(ctx, w.tick)
		},
	}
	if change != nil {
		change(&cfg)
	}
	var err error
	p.Conductor, err = New(cfg)
	must(w.t, err)
	if len(cfg.Networks) > 0 {
		p.network = &cfg.Networks[0]
	}
	p.plain, p.secure = p.bootHandler(p.network), p.endpoint.ramdiskHandler()
	p.mediaHost = func(context.Context, string) (netip.Addr, error) { return p.network.Address.Addr(), nil }
	p.newBMC = func(e bmc.Endpoint) (BMC, error) {
		w.mu.Lock()
		defer w.mu.Unlock()
		if h := w.hosts[e.Address]; h != nil {
			return &fakeBMC{p: p, h: h, password: e.Password}, nil
		}
		return bmc.New(bmc.Endpoint{}) // fails like any invalid address
	}
	return p
}

func (p *process) start() *process {
	var ctx context.Context
	ctx, p.stop = context.WithCancel(p.w.ctx)
	p.w.mu.Lock()
	defer p.w.mu.Unlock()
	p.w.processes = append(p.w.processes, p)
	p.w.wg.Go(func() { p.manage(ctx) })
	return p
}

// alive returns the conductors that are on the provisioning network.
func (w *world) alive() []*process {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(w.processes), func(p *process) bool { return p.dead.Load() || p.network == nil })
}

// after runs f later, unless the world has stopped.
func (w *world) after(d time.Duration, f func()) {
	w.wg.Go(func() {
		if delay.Sleep(w.ctx, d) == nil {
			f()
		}
	})
}

// RoundTrip delivers a machine's request to a conductor in memory.
func (w *world) RoundTrip(r *http.Request) (*http.Response, error) {
	for _, p := range w.alive() {
		if local := p.network.Address.Addr(); local.String() == r.URL.Hostname() {
			r = r.Clone(context.WithValue(r.Context(), http.LocalAddrContextKey, &net.TCPAddr{IP: local.AsSlice()}))
			r.RemoteAddr = r.Header.Get("From") + ":1024"
			recorder := httptest.NewRecorder()
			if r.URL.Scheme == "http" {
				p.plain.ServeHTTP(recorder, r)
			} else if p.secure.ServeHTTP(recorder, r); w.loseRamdiskReply.Swap(false) {
				break
			}
			if response := recorder.Result(); !p.dead.Load() && response.ContentLength <= int64(recorder.Body.Len()) {
				return response, nil
			}
		}
	}
	return nil, errUnreachable
}

// The disks of every machine. Operations name root and scratch, and never data.
var (
	rootDisk    = &berthv1.MachineDisk{Serial: "root", SizeBytes: 1 << 30}
	scratchDisk = &berthv1.MachineDisk{Wwn: "scratch", SizeBytes: 1 << 30}
	dataDisk    = &berthv1.MachineDisk{Path: "data", SizeBytes: 1 << 30}
)

// scenarios fill in an order for each kind of operation.
var scenarios = map[string]func(*berthv1.MachineOrder){
	"verify":  simple(berthv1.MachineOperation_verify),
	"inspect": simple(berthv1.MachineOperation_inspect),
	"rescue":  simple(berthv1.MachineOperation_rescue),
	"fence":   simple(berthv1.MachineOperation_fence),
	"boot":    simple(berthv1.MachineOperation_boot),
	"restart": func(o *berthv1.MachineOrder) {
		o.Machine.Operation.Kind, o.Machine.Operation.Restart = berthv1.MachineOperation_boot, true
	},
	"stop": func(o *berthv1.MachineOrder) {
		o.Machine.Operation.Kind, o.Machine.Operation.Grace = berthv1.MachineOperation_power_off, durationpb.New(time.Minute)
	},
	"clean": func(o *berthv1.MachineOrder) {
		o.Machine.Operation.Kind, o.Machine.Operation.Disks = berthv1.MachineOperation_clean, []*berthv1.MachineDiskAction{
			{Disk: rootDisk, Action: berthv1.MachineDiskAction_secure_erase}, {Disk: scratchDisk, Action: berthv1.MachineDiskAction_discard}, {Disk: dataDisk},
		}
	},
	"deploy": deployImage,
	"media": func(o *berthv1.MachineOrder) {
		deployImage(o)
		virtualMedia(o)
	},
	"join": func(o *berthv1.MachineOrder) {
		deployImage(o)
		o.Config.Ready, o.Config.Join = "phone-home", &berthv1.MetalJoin{}
	},
	"installer": func(o *berthv1.MachineOrder) {
		o.Machine.Operation.Kind = berthv1.MachineOperation_deploy
		o.Machine.Operation.Disks = []*berthv1.MachineDiskAction{{Disk: rootDisk, Action: berthv1.MachineDiskAction_write_image}}
		o.Config = &berthv1.MetalConfig{Ready: "phone-home", Netboot: &berthv1.MetalNetboot{Cmdline: "auto=true"}}
		o.Kernel, o.Initrd = &berthv1.Image{Name: "installer"}, &berthv1.Image{Name: "initrd"}
	},
}

func simple(kind berthv1.MachineOperation_Kind) func(*berthv1.MachineOrder) {
	return func(o *berthv1.MachineOrder) { o.Machine.Operation.Kind = kind }
}

func deployImage(o *berthv1.MachineOrder) {
	o.Machine.Operation.Kind, o.Machine.Operation.Disks = berthv1.MachineOperation_deploy, []*berthv1.MachineDiskAction{
		{Disk: dataDisk}, {Disk: rootDisk, Action: berthv1.MachineDiskAction_write_image}, {Disk: scratchDisk, Action: berthv1.MachineDiskAction_metadata},
	}
	o.Config, o.Image = &berthv1.MetalConfig{}, &berthv1.Image{Name: "disk", Digest: "sha256:1"}
}

// assign gives a machine a new operation, described by the edits.
func (w *world) assign(h *hardware, edits ...func(*berthv1.MachineOrder)) {
	w.servers.change(h.id, func(r *record) {
		r.order = &berthv1.MachineOrder{Password: bmcPassword, Machine: &berthv1.Machine{
			Id: h.id, Name: h.id, Epoch: r.order.GetMachine().GetEpoch(), Spec: &berthv1.MachineSpec{Bmc: h.bmcAddress, Username: "admin", BootMac: h.mac},
			Inventory: &berthv1.MachineInventory{SystemUuid: h.id, Arch: "amd64"}, Operation: &berthv1.MachineOperation{Id: fmt.Sprint("op", w.servers.revision)},
		}}
		r.progress, r.result = nil, nil
		for _, edit := range edits {
			edit(r.order)
		}
	})
}

// await polls a condition. An operation that needs more than three hours retries without bound.
func (w *world) await(what string, condition func() bool) {
	w.t.Helper()
	for deadline := time.Now().Add(3 * time.Hour); !condition(); time.Sleep(w.tick / 2) {
		if time.Now().After(deadline) {
			w.t.Fatalf("timed out waiting for %s", what)
		}
	}
}

func (w *world) awaitResult(h *hardware) *berthv1.ReportMachineRequest {
	w.t.Helper()
	w.await("the result", func() bool { return w.servers.get(h.id).result != nil })
	return w.servers.get(h.id).result
}

func (w *world) awaitStep(h *hardware, step string) {
	w.t.Helper()
	w.await(step, func() bool { return w.servers.get(h.id).progress.GetStep() == step })
}
