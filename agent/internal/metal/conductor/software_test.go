package conductor

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv4"
	"github.com/insomniacslk/dhcp/iana"

	"github.com/berthd/berth/agent/internal/metal/order"
	"github.com/berthd/berth/internal/lib/delay"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// session is what a simulated machine runs from one power-on: its firmware, then the ramdisk, an
// installer or the installed system.
type session struct {
	*hardware
	ctx   context.Context
	token string
}

var (
	scriptURL    = regexp.MustCompile(`(?m)^(?:kernel|initrd) (\S+)`)
	phoneHomeURL = regexp.MustCompile(`http://[0-9.:]+/phone-home/[A-Z2-7]+`)
)

func (s *session) wait(ticks int) bool {
	return delay.Sleep(s.ctx, time.Duration(ticks)*s.w.tick) == nil
}

func (s *session) run(name string) {
	s.set(func(h *hardwareState) {
		if s.ctx.Err() == nil {
			h.running = name
		}
	})
	fmt.Fprintf(s.get().console, "starting %s\r\n", name)
}

// do returns status 0 if there is no response.
func (s *session) do(method, url string, body []byte, out io.Writer) int {
	request, _ := http.NewRequestWithContext(s.ctx, method, url, bytes.NewReader(body))
	request.Header.Set("Authorization", "Bearer "+s.token)
	request.Header.Set("From", s.get().address)
	if s.ctx.Err() != nil {
		return 0
	}
	response, err := s.w.client.Do(request)
	if err != nil {
		return 0
	}
	defer response.Body.Close()
	if response.StatusCode == http.StatusOK {
		if _, err := io.Copy(out, response.Body); err != nil {
			return 0
		}
	}
	return response.StatusCode
}

func (s *session) boot(device string) {
	if !s.wait(5) {
		return
	}
	if device != "disk" && s.get().media != "" {
		if cmdline := s.cd(); cmdline != "" {
			s.set(func(h *hardwareState) { h.netboots++ })
			s.startKernel(cmdline, "ramdisk")
			return
		}
	} else if device != "disk" && !s.get().unplugged {
		if script, kernel := s.pxe(); kernel != "" {
			s.set(func(h *hardwareState) { h.netboots++ })
			s.startKernel(script, kernel)
			return
		}
	}
	if s.run("system"); s.wait(20) && !s.get().mute {
		s.phoneHome(string(s.get().configDrive))
	}
}

func (s *session) phoneHome(instructions string) {
	for try, url := 0, phoneHomeURL.FindString(instructions); url != "" && try < 30; try++ {
		if s.do(http.MethodPost, url, nil, io.Discard) == http.StatusOK || !s.wait(3) {
			return
		}
	}
}

// pxe is iPXE. It returns the script and the content of the kernel, or nothing.
func (s *session) pxe() (script, kernel string) {
	mac, _ := net.ParseMAC(s.mac)
	discover, _ := dhcpv4.NewDiscovery(mac, dhcpv4.WithOption(dhcpv4.OptClassIdentifier("PXEClient")), dhcpv4.WithUserClass("iPXE", false),
		dhcpv4.WithOption(dhcpv4.OptClientArch(map[bool]iana.Arch{true: iana.EFI_ARM64}[s.get().arm])), dhcpv4.WithGeneric(dhcpv4.GenericOptionCode(175), []byte{19, 1, 1}))
	for _, p := range s.w.alive() {
		offer := p.gate.Answer(p.network, discover)
		if offer == nil || offer.BootFileName == "" {
			continue
		}
		s.set(func(h *hardwareState) { h.address = offer.YourIPAddr.String() })
		var text, files strings.Builder
		if !s.wait(2) || s.do(http.MethodGet, offer.BootFileName, nil, &text) != http.StatusOK || s.get().skipsKernel {
			return "", ""
		}
		if strings.Contains(text.String(), bmcPassword) || strings.Contains(text.String(), joinSecret) {
			s.w.t.Errorf("the boot script has a secret:\n%s", &text)
		}
		for _, url := range scriptURL.FindAllStringSubmatch(text.String(), -1) {
			if !s.wait(1) || s.do(http.MethodGet, url[1], nil, &files) != http.StatusOK {
				return "", ""
			}
		}
		return text.String(), strings.TrimSuffix(files.String(), "initrd")
	}
	return "", ""
}

func (s *session) startKernel(script, kernel string) {
	s.run(kernel)
	switch h := s.get(); {
	case !s.wait(5), h.mute:
	case h.panics:
		io.WriteString(h.console, "[ 1.5] Kernel panic - not syncing: No working init found.\r\n")
	case kernel == "installer":
		if s.write(s.ctx, diskID(rootDisk), "partial") && s.wait(60) && s.write(s.ctx, diskID(rootDisk), "installed") {
			s.phoneHome(script)
			s.boot("") // the firmware's own order, with the network first
		}
	default:
		parameters, err := order.ParseCmdline(script)
		if err != nil {
			s.w.t.Error(err)
		}
		s.ramdisk(parameters)
	}
}

// write changes a disk. It fails the test unless the servers have named the disk for writing and
// know that writing has begun.
func (s *session) write(ctx context.Context, d order.DiskID, content string) bool {
	s.w.servers.mu.Lock()
	r := s.w.servers.records[s.id]
	operation, announced := r.order.Machine.Operation, r.progress.GetDisksWritten()
	s.w.servers.mu.Unlock()
	if ctx.Err() != nil {
		return false
	}
	// A write that was ordered may continue for a moment after its operation has ended.
	named := operation == nil && d != diskID(dataDisk) || slices.ContainsFunc(operation.GetDisks(), func(a *berthv1.MachineDiskAction) bool {
		return diskID(a.Disk) == d && a.Action != berthv1.MachineDiskAction_keep
	})
	if !named || !announced {
		s.w.t.Errorf("write to the disk with %s: named %t, disks_written %t", d, named, announced)
	}
	s.set(func(h *hardwareState) { h.content[d], h.writes = content, h.writes+1 })
	return true
}

// ramdisk is the ramdisk's side of package order.
func (s *session) ramdisk(boot order.Boot) {
	s.token = rand.Text()
	hello := order.Hello{
		Version: order.Version, BootID: boot.ID, System: order.System{UUID: s.get().uuid, MAC: s.mac}, Arch: "amd64", Firmware: "bios",
		Hardware: &berthv1.Hardware{Nics: []*berthv1.Nic{{Name: "eth0", Mac: s.mac}}},
		Disks: []order.Disk{
			{DiskID: diskID(rootDisk)}, {DiskID: diskID(scratchDisk)}, {DiskID: diskID(dataDisk)}, {DiskID: order.DiskID{Serial: "usb"}, Removable: true},
		},
	}
	greeting, _ := json.Marshal(hello)
	report, cancel := &atomic.Pointer[order.Report]{}, func() {}
	report.Store(&order.Report{})
	for started := map[string]bool{}; s.wait(1); {
		var response bytes.Buffer
		var reply order.Reply
		body, _ := json.Marshal(report.Load())
		status := s.do(http.MethodPost, boot.URL+order.PathReport, body, &response)
		if status == http.StatusUnauthorized && s.do(http.MethodPost, boot.URL+order.PathHello, greeting, io.Discard) == http.StatusForbidden {
			if cancel(); report.Load().Result != nil {
				return // stays idle
			}
		}
		if _ = json.Unmarshal(response.Bytes(), &reply); reply.Order == nil || started[reply.Order.ID] {
			continue
		}
		o := reply.Order
		if started[o.ID] = true; o.BootID != hello.BootID || o.System != hello.System {
			s.w.t.Errorf("order for boot %s of %v", o.BootID, o.System)
		}
		cancel()
		ctx, stop := context.WithCancel(s.ctx)
		cancel = stop
		report.Store(&order.Report{OrderID: o.ID})
		s.w.wg.Go(func() {
			progress := func(p order.Progress) { report.Store(&order.Report{OrderID: o.ID, Progress: p}) }
			if result := s.execute(ctx, boot.URL, o, progress); ctx.Err() == nil {
				report.Store(&order.Report{OrderID: o.ID, Result: result})
			}
		})
	}
	cancel()
}

func (s *session) execute(ctx context.Context, url string, o *order.Order, progress func(order.Progress)) *order.Result {
	if failure := s.get().orderError; failure != nil {
		return failure
	}
	for _, c := range o.Clean {
		progress(order.Progress{Stage: order.StageCleaning, Disk: c.Disk})
		// A secure erase is silent for longer than the stall timeout.
		if s.write(ctx, c.Disk, "partial") && s.wait(map[order.Method]int{order.SecureErase: 150}[c.Method]+1) {
			s.write(ctx, c.Disk, "erased")
		}
	}
	if o.Deploy != nil {
		s.deploy(ctx, url, o.Deploy, progress)
	}
	if o.Rescue {
		s.run("shell")
	}
	if o.ListDisks && s.get().lateDisk {
		progress(order.Progress{Stage: order.StageScanning})
		s.wait(200) // longer than the stall timeout
		return &order.Result{Disks: []order.Disk{{DiskID: order.DiskID{Serial: "late"}}}}
	}
	return &order.Result{Neighbors: []order.Neighbor{{MAC: s.mac, PortID: "swp1"}}}
}

func (s *session) deploy(ctx context.Context, url string, d *order.Deploy, progress func(order.Progress)) {
	var manifest order.Manifest
	for text := (bytes.Buffer{}); s.do(http.MethodGet, url+order.PathManifest, nil, &text) != http.StatusOK || json.Unmarshal(text.Bytes(), &manifest) != nil; text.Reset() {
		if !s.wait(1) || ctx.Err() != nil {
			return
		}
	}
	for i := 0; i < len(manifest.Chunks); {
		chunk, hash, present := manifest.Chunks[i], sha256.New(), false
		progress(order.Progress{Stage: order.StageWriting, Disk: d.Disk, Done: chunk.Offset, Total: manifest.Size})
		if !s.wait(2) || ctx.Err() != nil {
			return
		}
		if s.set(func(h *hardwareState) { present = d.Resume && h.chunks[chunk.Offset] }); present {
			i++
			continue
		}
		if s.get().hangs && i == 1 || s.do(http.MethodGet, fmt.Sprintf("%s%s?first=%d&count=1", url, order.PathChunks, i), nil, hash) != http.StatusOK {
			continue
		}
		if !bytes.Equal(hash.Sum(nil), chunk.SHA256) {
			s.w.t.Errorf("chunk %d is corrupt", i)
		}
		if i++; s.write(ctx, d.Disk, "partial") {
			s.set(func(h *hardwareState) { h.chunks[chunk.Offset], h.downloads = true, h.downloads+1 })
		}
	}
	if s.write(ctx, d.Disk, "installed") {
		s.set(func(h *hardwareState) { h.configDrive = d.ConfigDrive })
	}
}
