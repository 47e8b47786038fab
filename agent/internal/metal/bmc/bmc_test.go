package bmc

import (
	"bytes"
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/berthd/berth/internal/testkit/bmcsim"
	"github.com/berthd/berth/problem"
)

const username, password = "admin", "s3cret-pw"

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func eventually(t *testing.T, operation string, condition func() bool) {
	t.Helper()
	for deadline := time.Now().Add(2 * time.Minute); !condition(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting for %s", operation)
		}
	}
}

func newClient(t *testing.T, e Endpoint) *Client {
	t.Helper()
	c, err := New(e)
	must(t, err)
	t.Cleanup(c.Close)
	return c
}

// powerSwitch is a machine that is only on or off.
type powerSwitch struct{ on bool }

func (s *powerSwitch) Powered() bool        { return s.on }
func (s *powerSwitch) PowerOn(string) error { s.on = true; return nil }
func (s *powerSwitch) PowerOff(bool) error  { s.on = false; return nil }

// echo is a serial port that returns its input.
type echo struct{ to atomic.Pointer[bmcsim.BMC] }

func (e *echo) Write(p []byte) (int, error) { return e.to.Load().Write(p) }

func startSim(t *testing.T) *bmcsim.BMC {
	port := &echo{}
	sim, err := bmcsim.Start(bmcsim.Config{Machine: &powerSwitch{}, Username: username, Password: password, ConsoleInput: port})
	must(t, err)
	port.to.Store(sim)
	t.Cleanup(sim.Close)
	return sim
}

func startRedfish(t *testing.T) Endpoint {
	sim := startSim(t)
	return Endpoint{Address: sim.Redfish(), Username: username, Password: password, CA: sim.CA()}
}

// forEachBMC runs a test against each implementation.
func forEachBMC(t *testing.T, test func(*testing.T, Endpoint)) {
	t.Parallel()
	for name, start := range map[string]func(*testing.T) Endpoint{
		"ipmi_sim": startIPMISim,
		"redfish":  startRedfish,
		"go-ipmi": func(t *testing.T) Endpoint {
			return Endpoint{Address: startSim(t).IPMI(), Username: username, Password: password}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, start(t))
		})
	}
}

func TestPowerAndBootDevice(t *testing.T) {
	forEachBMC(t, func(t *testing.T, e Endpoint) {
		c := newClient(t, e)
		for _, step := range []struct {
			action Action
			want   Power
		}{{PowerOn, On}, {PowerOn, On}, {PowerOff, Off}, {PowerOff, Off}, {PowerOn, On}, {Shutdown, Off}} {
			must(t, c.SetPower(t.Context(), step.action))
			if got, err := c.Power(t.Context()); got != step.want {
				t.Fatalf("after %s: power is %q, %v", step.action, got, err)
			}
		}
		for _, boot := range []Boot{{Device: Network, Firmware: "uefi"}, {Device: Disk, Persistent: true, Inspected: "uefi"}} {
			if got, err := c.SetBoot(t.Context(), boot); got != boot.Device {
				t.Errorf("SetBoot(%+v) read back %q, %v", boot, got, err)
			}
		}
	})
}

func TestWrongCredentials(t *testing.T) {
	forEachBMC(t, func(t *testing.T, e Endpoint) {
		for _, wrong := range [][2]string{{username, "wrong-pw"}, {"stranger", password}} {
			e.Username, e.Password = wrong[0], wrong[1]
			_, err := newClient(t, e).Power(t.Context())
			if !problem.Is(err, problem.Denied) || strings.Contains(err.Error(), e.Password) || problem.From(err).Remedy == "" {
				t.Errorf("as %s: %v", e.Username, err)
			}
		}
	})
}

type lockedBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *lockedBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *lockedBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

// TestConsoleTakeover attaches while the session of another client, such as a dead conductor, still holds the console.
func TestConsoleTakeover(t *testing.T) {
	forEachBMC(t, func(t *testing.T, e Endpoint) {
		var wg sync.WaitGroup
		defer wg.Wait()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		for _, text := range []string{"first\r\n", "second ~X\r\n"} {
			c, out := newClient(t, e), &lockedBuffer{}
			in, keys := io.Pipe()
			defer keys.Close()
			wg.Go(func() { t.Logf("console of %q ended: %v", text, c.Console(ctx, in, out)) })
			// ipmi_sim drops a session's first packet as a duplicate if the previous session has sent only one.
			for n := 1; n <= 2; n++ {
				wg.Go(func() { io.WriteString(keys, text) })
				eventually(t, "the echo of "+text, func() bool { return strings.Count(out.String(), text) >= n })
			}
			if _, err := c.Power(ctx); err != nil {
				t.Errorf("a command while the console is attached: %v", err)
			}
		}
	})
}

func TestRedfishHealth(t *testing.T) {
	t.Parallel()
	c := newClient(t, startRedfish(t))
	must(t, c.SetPower(t.Context(), PowerOn))
	must(t, c.SetPower(t.Context(), PowerOff))
	sensors, err := c.Sensors(t.Context())
	must(t, err)
	if got := formatSensors(sensors); got != "Fan 1=4200 RPM ok; Inlet Temp=24 degrees C ok" {
		t.Error(got)
	}
	if events, err := c.Events(t.Context()); len(events) != 2 || events[0].Message != "Power On" || events[1].Message != "Power Off" {
		t.Errorf("events: %+v, %v", events, err)
	}
	if err := c.SetPower(t.Context(), Reset); !problem.Is(err, problem.Unsupported) {
		t.Errorf("a reset type that the BMC does not list: %v", err)
	}
}

func TestRedfishCertificate(t *testing.T) {
	t.Parallel()
	e := startRedfish(t)
	e.CA = ""
	if _, err := newClient(t, e).Power(t.Context()); !problem.Is(err, problem.Invalid) || !strings.Contains(err.Error(), "not trusted") {
		t.Errorf("a self-signed certificate: %v", err)
	}
	e.Insecure = true
	_, err := newClient(t, e).Power(t.Context())
	must(t, err)
}

func TestRedfishStaysOnItsBMC(t *testing.T) {
	t.Parallel()
	other := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("a request followed the redirect") }))
	defer other.Close()
	server := httptest.NewServer(http.RedirectHandler(other.URL, http.StatusFound))
	defer server.Close()
	_, err := newClient(t, Endpoint{Address: "redfish+" + server.URL, Username: username, Password: password}).Power(t.Context())
	if err == nil || !strings.Contains(err.Error(), "refers to another address") {
		t.Error(err)
	}
}

func TestSilentBMC(t *testing.T) {
	t.Parallel()
	silent, err := net.ListenPacket("udp", "127.0.0.1:0")
	must(t, err)
	defer silent.Close()
	_, err = newClient(t, Endpoint{Address: "ipmi://" + silent.LocalAddr().String(), Username: username, Password: password}).Power(t.Context())
	if !problem.Is(err, problem.Unavailable) || !strings.Contains(err.Error(), silent.LocalAddr().String()+" does not respond") {
		t.Error(err)
	}
}

func TestInvalidEndpoints(t *testing.T) {
	for _, e := range []Endpoint{
		{}, {Address: "bmc.invalid"}, {Address: "ssh://bmc.invalid"}, {Address: "ipmi://bmc.invalid:port"},
		{Address: "ipmi://admin:" + password + "@bmc.invalid"}, {Address: "redfish://bmc.invalid", CA: "not PEM"},
		{Address: "ipmi://bmc.invalid", Password: strings.Repeat(password, 3)},
	} {
		if _, err := New(e); !problem.Is(err, problem.Invalid) || strings.Contains(err.Error(), password) {
			t.Errorf("New(%q): %v", e.Address, err)
		}
	}
}

// countingProtocol counts sessions, and fails if commands overlap.
type countingProtocol struct {
	protocol
	t               *testing.T
	logins, logouts int
	loginErr        error
	stale           bool
	busy            atomic.Bool
}

func (p *countingProtocol) connect(context.Context) error {
	p.logins, p.stale = p.logins+1, false
	return p.loginErr
}

func (p *countingProtocol) close() { p.logouts++ }

func (p *countingProtocol) power(context.Context) (Power, error) {
	if p.busy.Swap(true) {
		p.t.Error("commands overlap")
	}
	defer p.busy.Store(false)
	if time.Sleep(time.Millisecond); p.stale {
		return "", io.EOF
	}
	return On, nil
}

func TestSessionLifetime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &countingProtocol{t: t}
		c := newClientFor(Endpoint{}, p)
		burst := func(want problem.Kind, logins, logouts int) {
			t.Helper()
			var wg sync.WaitGroup
			for range 20 {
				wg.Go(func() {
					if _, err := c.Power(t.Context()); err != nil && !problem.Is(err, want) || err == nil && want != "" {
						t.Errorf("got %v, want kind %q", err, want)
					}
				})
			}
			wg.Wait()
			c.lock <- struct{}{} // the idle timer also changes the counters
			defer func() { <-c.lock }()
			if p.logins != logins || p.logouts != logouts {
				t.Fatalf("%d logins and %d logouts, want %d and %d", p.logins, p.logouts, logins, logouts)
			}
		}
		burst("", 1, 0)
		p.stale = true // the BMC was reset
		burst("", 2, 1)
		time.Sleep(2 * idleTimeout)
		c.lock <- struct{}{}
		p.loginErr = errCredentials("")
		<-c.lock
		burst(problem.Denied, 3, 2)
	})
}

func TestParserPanicIsAnError(t *testing.T) {
	p := &countingProtocol{t: t} // its info and sensors methods dereference nil
	_, err := newClientFor(Endpoint{}, p).Sensors(t.Context())
	wantError(t, err, "malformed response")
	_, err = newClientFor(Endpoint{}, p).Info(t.Context())
	if err == nil || !strings.Contains(err.Error(), "malformed response") || p.logouts != 1 {
		t.Errorf("%d logouts: %v", p.logouts, err)
	}
}

type countingConn struct {
	net.Conn
	packets atomic.Int32
}

func (c *countingConn) Write(p []byte) (int, error) { c.packets.Add(1); return len(p), nil }

func TestPacketsAreRateLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wire := &countingConn{}
		conn := pacedConn{wire, newLimiter(ipmiPacketsPerSecond)}
		var wg sync.WaitGroup
		for range 500 {
			wg.Go(func() { conn.Write(nil) })
		}
		time.Sleep(time.Second + time.Millisecond)
		if got := wire.packets.Load(); got != 10+ipmiPacketsPerSecond {
			t.Errorf("%d packets in the first second", got)
		}
		wg.Wait()
	})
}
