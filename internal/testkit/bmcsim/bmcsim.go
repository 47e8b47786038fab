// Package bmcsim simulates a BMC for tests and demos. It serves IPMI 2.0, with serial-over-LAN,
// and Redfish for one machine. The caller implements the machine, with QEMU or as an in-memory
// fake.
package bmcsim

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/pem"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
	"time"
)

// Machine is the hardware behind the BMC. Its methods are not called concurrently.
type Machine interface {
	Powered() bool
	// PowerOn starts the machine and is called only while it is off. device is "pxe", "disk",
	// "cd", or "" for the default boot order.
	PowerOn(device string) error
	// PowerOff stops the machine and is called only while it is on. If graceful is set, it only
	// presses the power button.
	PowerOff(graceful bool) error
}

// Config describes a simulated BMC.
type Config struct {
	Machine            Machine
	Username, Password string
	// IPMIAddress and RedfishAddress are HOST:PORT; the default is a free port on 127.0.0.1.
	// The Redfish certificate is valid for 127.0.0.1 and ::1 only.
	IPMIAddress, RedfishAddress string
	// ConsoleInput receives the input of the serial console. It may be nil.
	ConsoleInput io.Writer
	// MediaFile holds the virtual CD while one is inserted. If it is empty, there is no drive.
	MediaFile string
	// Manufacturer is the IANA enterprise number that IPMI reports.
	Manufacturer uint32
	// Operator limits the IPMI account to that privilege level.
	Operator bool
	// Overheated reports whether Redfish's temperature sensor is critical. It may be nil.
	Overheated func() bool
	// OnWatts and OffWatts are the power that the machine draws. If OnWatts is 0, the BMC measures none.
	OnWatts, OffWatts uint16
}

// BMC is a running simulator. The machine writes its serial output to it.
type BMC struct {
	cfg      Config
	ipmiAddr *net.UDPAddr
	web      *httptest.Server
	stop     context.CancelFunc
	wg       sync.WaitGroup

	mu         sync.Mutex
	device     string
	persistent bool
	events     []event
	image      string // URL of the virtual CD
	selector   uint8  // of the last IPMI boot flags
	uefi       bool

	consoleMu sync.Mutex
	output    []byte // serial output that no session has read yet
}

// Start starts a BMC. The caller must close it.
func Start(cfg Config) (*BMC, error) {
	ctx, stop := context.WithCancel(context.Background())
	b := &BMC{cfg: cfg, stop: stop}
	listener, err := net.Listen("tcp", cmp.Or(cfg.RedfishAddress, "127.0.0.1:0"))
	if err != nil {
		stop()
		return nil, err
	}
	if err := b.serveIPMI(ctx, cmp.Or(cfg.IPMIAddress, "127.0.0.1:0")); err != nil {
		stop()
		listener.Close()
		return nil, err
	}
	b.web = &httptest.Server{
		Listener: listener, TLS: &tls.Config{},
		Config: &http.Server{Handler: b.redfish(), ErrorLog: log.New(io.Discard, "", 0)},
	}
	b.web.StartTLS()
	return b, nil
}

// Close stops the BMC without changing the machine's power state.
func (b *BMC) Close() {
	b.stop()
	b.web.Close()
	b.wg.Wait()
}

// IPMI returns the BMC's ipmi:// address.
func (b *BMC) IPMI() string { return "ipmi://" + b.ipmiAddr.String() }

// Redfish returns the BMC's redfish:// address.
func (b *BMC) Redfish() string { return "redfish://" + b.web.Listener.Addr().String() }

// CA returns the self-signed Redfish certificate as PEM.
func (b *BMC) CA() string {
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: b.web.Certificate().Raw}))
}

// Write buffers the machine's serial output. The last 64 KiB are kept until a session reads them.
func (b *BMC) Write(p []byte) (int, error) {
	b.consoleMu.Lock()
	defer b.consoleMu.Unlock()
	b.output = append(b.output, p...)
	b.output = b.output[max(0, len(b.output)-64<<10):]
	return len(p), nil
}

func (b *BMC) powered() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.cfg.Machine.Powered()
}

func (b *BMC) watts() uint16 {
	if b.powered() {
		return b.cfg.OnWatts
	}
	return b.cfg.OffWatts
}

func (b *BMC) setPower(on, graceful bool) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if on == b.cfg.Machine.Powered() {
		return nil
	}
	b.events = append(b.events, event{time.Now(), "Power " + powerStates[on]})
	if !on {
		return b.cfg.Machine.PowerOff(graceful)
	}
	device := b.device
	if !b.persistent {
		b.device = ""
	}
	return b.cfg.Machine.PowerOn(device)
}

func (b *BMC) setBoot(device string, persistent bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.device, b.persistent = device, persistent
}

func (b *BMC) boot() (device string, persistent bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.device, b.persistent
}
