package netboot

import (
	"encoding/hex"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv4"
	"github.com/insomniacslk/dhcp/iana"
	"pgregory.net/rapid"

	"github.com/berthd/berth/problem"
)

const (
	mac  = "52:54:00:00:00:01"
	base = "boot/52-54-00-00-00-01/"
)

var (
	addr = netip.MustParseAddr
	full = &Network{
		Interface: "uplink", Address: netip.MustParsePrefix("192.0.2.10/24"), First: addr("192.0.2.100"), Last: addr("192.0.2.102"),
		Router: addr("192.0.2.1"), DNS: []netip.Addr{addr("192.0.2.2")},
	}
	proxy = &Network{Interface: "uplink", Address: full.Address}
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// fixture is a gate with boot files, each of which contains its own relative path.
type fixture struct {
	*Gate
	mu     sync.Mutex
	events []Event
}

func newFixture(t testing.TB) *fixture {
	dir := t.TempDir()
	for _, name := range []string{"amd64/undionly.kpxe", "amd64/ipxe.efi", "amd64/k", "amd64/i", "arm64/grub.efi", "arm64/k", "arm64/i"} {
		must(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o700))
		must(t, os.WriteFile(filepath.Join(dir, name), []byte(name), 0o600))
	}
	gate, err := NewGate(Config{Dir: dir, LeaseFile: filepath.Join(dir, "leases"), HTTPPort: 7465, Log: slog.New(slog.DiscardHandler)})
	must(t, err)
	gate.SetKnown([]string{mac})
	return &fixture{Gate: gate}
}

func (f *fixture) arm(arch, cmdline string) (disarm func()) {
	return f.Arm(mac, Target{
		Arch: arch,
		Payload: func(arch string, _ netip.Addr) Payload {
			return Payload{Kernel: filepath.Join(f.cfg.Dir, arch, "k"), Initrd: filepath.Join(f.cfg.Dir, arch, "i"), Cmdline: cmdline}
		},
		Observe: func(e Event) {
			f.mu.Lock()
			defer f.mu.Unlock()
			f.events = append(f.events, e)
		},
	})
}

func (f *fixture) last() Event {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.events) == 0 {
		return Event{}
	}
	return f.events[len(f.events)-1]
}

func (f *fixture) get(path string) (int, string) {
	w := httptest.NewRecorder()
	f.Handler(full).ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/"+path, nil))
	return w.Code, w.Body.String()
}

func discover(address string, modifiers ...dhcpv4.Modifier) *dhcpv4.DHCPv4 {
	hardware, _ := net.ParseMAC(address)
	request, _ := dhcpv4.NewDiscovery(hardware, modifiers...)
	return request
}

func asFirmware(class string, arch iana.Arch) dhcpv4.Modifier {
	return func(d *dhcpv4.DHCPv4) {
		d.UpdateOption(dhcpv4.OptClassIdentifier(fmt.Sprintf("%s:Arch:%05d:UNDI:002001", class, arch)))
		d.UpdateOption(dhcpv4.OptClientArch(arch))
	}
}

func asIPXE(features ...byte) dhcpv4.Modifier {
	return func(d *dhcpv4.DHCPv4) {
		asFirmware(pxeClient, iana.INTEL_X86PC)(d)
		d.UpdateOption(dhcpv4.OptUserClass("iPXE"))
		d.UpdateOption(dhcpv4.OptGeneric(dhcpv4.GenericOptionCode(175), features))
	}
}

var (
	asBIOS    = asFirmware(pxeClient, iana.INTEL_X86PC)
	asRequest = dhcpv4.WithMessageType(dhcpv4.MessageTypeRequest)
)

func TestBootFilePerFirmware(t *testing.T) {
	const url = "http://192.0.2.10:7465/"
	for name, c := range map[string]struct {
		client dhcpv4.Modifier
		file   string
	}{
		"BIOS":              {asBIOS, base + "amd64/undionly.kpxe"},
		"UEFI":              {asFirmware(pxeClient, iana.EFI_X86_64), base + "amd64/ipxe.efi"},
		"UEFI HTTP":         {asFirmware(httpClient, iana.EFI_X86_64_HTTP), url + base + "amd64/ipxe.efi"},
		"arm64":             {asFirmware(pxeClient, iana.EFI_ARM64), base + "arm64/grub.efi"},
		"iPXE":              {asIPXE(17, 1, 1, 19, 1, 1), url + base + "amd64/boot.ipxe"},
		"iPXE without HTTP": {asIPXE(17, 1, 1), base + "amd64/undionly.kpxe"},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			path := strings.TrimPrefix(c.file, url)
			checkShut := func() {
				t.Helper()
				if reply := f.Answer(full, discover(mac, c.client)); reply.BootFileName != "" || reply.YourIPAddr.String() != "192.0.2.100" {
					t.Errorf("want an address without a boot file, got %s", reply.Summary())
				}
				if f.Answer(proxy, discover(mac, c.client)) != nil || f.answerBootServer(proxy, discover(mac, c.client, asRequest)) != nil {
					t.Error("proxy DHCP answered with the gate shut")
				}
				if status, _ := f.get(path); status != http.StatusNotFound {
					t.Errorf("status %d with the gate shut", status)
				}
			}
			checkShut()
			disarm := f.arm("", "quiet")
			for address, reply := range map[string]*dhcpv4.DHCPv4{
				"192.0.2.100": f.Answer(full, discover(mac, c.client)), "0.0.0.0": f.Answer(proxy, discover(mac, c.client)),
			} {
				if reply.BootFileName != c.file || reply.YourIPAddr.String() != address || reply.ServerIPAddr.String() != "192.0.2.10" {
					t.Errorf("want %s and %s, got %s", address, c.file, reply.Summary())
				}
			}
			if status, _ := f.get(path); status != http.StatusOK {
				t.Errorf("status %d for the offered file", status)
			}
			disarm()
			checkShut()
		})
	}
}

func TestOtherClientsAreIgnored(t *testing.T) {
	f, start := newFixture(t), time.Now()
	f.arm("", "")
	const stranger = "52:54:00:00:00:02"
	for name, reply := range map[string]*dhcpv4.DHCPv4{
		"unknown firmware":          f.Answer(full, discover(stranger, asBIOS)),
		"unknown host":              f.Answer(full, discover("52:54:00:00:00:03")),
		"system with proxy DHCP":    f.Answer(proxy, discover(mac)),
		"request to another server": f.Answer(full, discover(mac, asRequest, dhcpv4.WithOption(dhcpv4.OptServerIdentifier(net.IPv4(192, 0, 2, 1))))),
	} {
		if reply != nil {
			t.Errorf("%s got %s", name, reply.Summary())
		}
	}
	if got := f.Strangers(start); len(got) != 1 || got[0] != stranger {
		t.Errorf("strangers: %q", got)
	}
	for _, path := range []string{"boot/52-54-00-00-00-02/amd64/kernel", base + "amd64/k", base + "../leases", base + "amd64/../../leases", "leases"} {
		if status, _ := f.get(path); status != http.StatusNotFound {
			t.Errorf("GET %s: status %d", path, status)
		}
	}
}

func TestStaleDisarmLeavesGateOpen(t *testing.T) {
	f := newFixture(t)
	disarm := f.arm("", "")
	f.arm("", "")
	if disarm(); f.target(mac) == nil {
		t.Error("disarming an earlier boot shut the gate of the current one")
	}
}

func TestBootsThatCannotSucceed(t *testing.T) {
	for want, c := range map[string]struct {
		arch, remove string
		client       iana.Arch
	}{
		"netboots as arm64 UEFI, but amd64 is required": {arch: "amd64", client: iana.EFI_ARM64},
		"netboot client architecture EFI IA32":          {client: iana.EFI_IA32},
		"no boot files for amd64 BIOS":                  {remove: "amd64/i", client: iana.INTEL_X86PC},
		"no boot files for arm64 UEFI":                  {remove: "arm64/grub.efi", client: iana.EFI_ARM64},
	} {
		f := newFixture(t)
		if c.remove != "" {
			must(t, os.Remove(filepath.Join(f.cfg.Dir, c.remove)))
		}
		f.arm(c.arch, "")
		reply := f.Answer(full, discover(mac, asFirmware(pxeClient, c.client)))
		if err := f.last().Err; reply.BootFileName != "" || err == nil || !strings.Contains(err.Error(), want) || problem.From(err).Remedy == "" {
			t.Errorf("want %q, got file %q and %v", want, reply.BootFileName, err)
		}
	}
}

func TestAddresses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		macs := []string{mac, "52:54:00:00:00:02", "52:54:00:00:00:03", "52:54:00:00:00:04"}
		f.SetKnown(macs)
		expect := func(what string, request *dhcpv4.DHCPv4, want string) {
			t.Helper()
			got := "nothing"
			if reply := f.Answer(full, request); reply != nil {
				got = reply.MessageType().String() + " " + reply.YourIPAddr.String()
			}
			if got != want {
				t.Errorf("%s: got %s, want %s", what, got, want)
			}
		}
		wants := func(host byte) dhcpv4.Modifier {
			return dhcpv4.WithOption(dhcpv4.OptRequestedIPAddress(net.IPv4(192, 0, 2, host)))
		}
		expect("first", discover(macs[0]), "OFFER 192.0.2.100")
		expect("request", discover(macs[0], asRequest, wants(100)), "ACK 192.0.2.100")
		expect("free address", discover(macs[1], wants(102)), "OFFER 192.0.2.102")
		expect("address of another machine", discover(macs[2], asRequest, wants(100)), "NAK 0.0.0.0")
		expect("range exhausted", discover(macs[3]), "nothing")
		expect("lease of another conductor", discover(macs[3], asRequest, dhcpv4.WithClientIP(net.IPv4(192, 0, 2, 200))), "ACK 192.0.2.200")

		var err error
		f.Gate, err = NewGate(f.cfg)
		must(t, err)
		expect("after a restart", discover(macs[1]), "OFFER 192.0.2.102")
		f.SetKnown([]string{macs[0], macs[2], macs[3]})
		expect("lease of a deleted machine", discover(macs[3]), "nothing")
		time.Sleep(2 * leaseTime)
		expect("expired lease of a deleted machine", discover(macs[3]), "OFFER 192.0.2.102")
		expect("expired lease of a known machine", discover(macs[0]), "OFFER 192.0.2.100")
	})
}

func TestRangeSkipsReservedAddresses(t *testing.T) {
	n := &Network{Address: netip.MustParsePrefix("192.0.2.1/30"), First: addr("192.0.2.0"), Last: addr("192.0.2.3")}
	l, known := &leases{}, func(string) bool { return true }
	if got, err := l.assign(n, "a", netip.Addr{}, known); got != addr("192.0.2.2") {
		t.Errorf("got %v, %v", got, err)
	}
	if got, err := l.assign(n, "b", addr("192.0.2.3"), known); !problem.Is(err, problem.Exhausted) {
		t.Errorf("got %v, %v", got, err)
	}
}

func TestScripts(t *testing.T) {
	f := newFixture(t)
	f.arm("", `a=1 b="x y" ;reboot`)
	for path, want := range map[string]string{
		base + "amd64/boot.ipxe": "#!ipxe\nset berth-cmdline:hex 61:3d:31:20:62:3d:22:78:20:79:22:20:3b:72:65:62:6f:6f:74\n" +
			"kernel http://192.0.2.10:7465/" + base + "amd64/kernel initrd=initrd ${berth-cmdline:string}\n" +
			"initrd http://192.0.2.10:7465/" + base + "amd64/initrd\nboot\n",
		"boot/" + mac + "/arm64/grub.cfg": "linux (tftp,192.0.2.10)/" + base + "arm64/kernel 'a=1' 'b=x y' ';reboot'\n" +
			"initrd (tftp,192.0.2.10)/" + base + "arm64/initrd\nboot\n",
	} {
		if _, got := f.get(path); got != want || f.last().Stage != Scripted {
			t.Errorf("%s:\n%s\nwant:\n%s", path, got, want)
		}
	}
	if _, got := f.get(base + "amd64/kernel"); got != "amd64/k" || f.last().Stage == Loaded {
		t.Errorf("kernel: %q, then %+v", got, f.last())
	}
	if _, got := f.get(base + "amd64/initrd"); got != "amd64/i" || f.last().Stage != Loaded {
		t.Errorf("initrd: %q, then %+v", got, f.last())
	}
}

// TestCmdlineStaysText checks that no command line adds a command, an operator or an expansion to a script.
func TestCmdlineStaysText(t *testing.T) {
	piece := rapid.SampledFrom([]string{"a", "k=v", " ", `"`, "'", `\`, "\n", "\r", "$", "{", "}", ";", "||", "&&", "#", "shell", "é", "\x00"})
	server := netip.MustParseAddrPort("192.0.2.10:80")
	rapid.Check(t, func(t *rapid.T) {
		p := Payload{Cmdline: strings.Join(rapid.SliceOfN(piece, 0, 6).Draw(t, "cmdline"), "")}
		if text, err := script(ipxeScript, p, server, ""); err == nil {
			prefix := "#!ipxe\n"
			passed := p.Cmdline
			if strings.ContainsAny(p.Cmdline, "\"'\\${};|&#") {
				encoded, _, _ := strings.Cut(strings.TrimPrefix(text, prefix+"set berth-cmdline:hex "), "\n")
				if decoded, _ := hex.DecodeString(strings.ReplaceAll(encoded, ":", "")); string(decoded) != p.Cmdline {
					t.Fatalf("encoded as %q", encoded)
				}
				prefix, passed = prefix+"set berth-cmdline:hex "+encoded+"\n", "${berth-cmdline:string}"
			}
			if text != prefix+"kernel http://192.0.2.10:80/kernel "+passed+"\nboot\n" || strings.ContainsAny(p.Cmdline, "\r\n\x00") || strings.Contains(p.Cmdline, "${") {
				t.Fatalf("iPXE script: %q", text)
			}
		}
		if text, err := script(grubScript, p, server, ""); err == nil {
			var unquoted string
			for i, part := range strings.Split(text, "'") {
				if i%2 == 0 {
					unquoted += part
				}
			}
			if got := strings.Join(strings.Fields(unquoted), " "); got != "linux (tftp,192.0.2.10)/kernel boot" {
				t.Fatalf("GRUB script: %q", text)
			}
		}
	})
}

// FuzzAnswer checks that no packet gets a boot file for a machine that is not armed.
func FuzzAnswer(f *testing.F) {
	f.Add(discover(mac, asIPXE(19, 1, 1)).ToBytes())
	f.Add(discover("52:54:00:00:00:02", asBIOS, asRequest).ToBytes())
	g := newFixture(f)
	g.SetKnown([]string{"52:54:00:00:00:02"})
	g.arm("", "")
	f.Fuzz(func(t *testing.T, packet []byte) {
		request, err := dhcpv4.FromBytes(packet)
		if err != nil {
			return
		}
		for _, reply := range []*dhcpv4.DHCPv4{g.Answer(full, request), g.Answer(proxy, request), g.answerBootServer(proxy, request)} {
			if reply != nil && (len(reply.ToBytes()) == 0 || reply.BootFileName != "" && request.ClientHWAddr.String() != mac) {
				t.Fatal(reply.Summary())
			}
		}
	})
}
