package qmp

import (
	"context"
	"encoding/json"

	goqemu "github.com/digitalocean/go-qemu/qmp"
	"github.com/digitalocean/go-qemu/qmp/raw"
)

// Commands that use go-qemu's generated code.

// Continue resumes the vCPUs.
func (m *Monitor) Continue(ctx context.Context) error { return m.generated(ctx).Cont() }

// Stop pauses the vCPUs.
func (m *Monitor) Stop(ctx context.Context) error { return m.generated(ctx).Stop() }

// Reset resets the VM.
func (m *Monitor) Reset(ctx context.Context) error { return m.generated(ctx).SystemReset() }

// Powerdown presses the power button.
func (m *Monitor) Powerdown(ctx context.Context) error { return m.generated(ctx).SystemPowerdown() }

// NMI injects a non-maskable interrupt.
func (m *Monitor) NMI(ctx context.Context) error { return m.generated(ctx).InjectNmi() }

// Quit terminates QEMU.
func (m *Monitor) Quit(ctx context.Context) error { return m.generated(ctx).Quit() }

// Status returns QEMU's run state, such as "running", "paused", "shutdown", "guest-panicked" or
// "io-error". It is a string because go-qemu's enumeration is outdated.
func (m *Monitor) Status(ctx context.Context) (string, error) {
	var s struct {
		Status string `json:"status"`
	}
	err := m.Run(ctx, "query-status", nil, &s)
	return s.Status, err
}

// VCPU is a virtual CPU and the thread that runs it.
type VCPU struct {
	Index  int `json:"cpu-index"`
	Thread int `json:"thread-id"`
}

// VCPUs lists the virtual CPUs (go-qemu lacks query-cpus-fast).
func (m *Monitor) VCPUs(ctx context.Context) ([]VCPU, error) {
	var all []VCPU
	err := m.Run(ctx, "query-cpus-fast", nil, &all)
	return all, err
}

func (m *Monitor) generated(ctx context.Context) *raw.Monitor {
	return raw.NewMonitor(boundMonitor{m: m, ctx: ctx})
}

// boundMonitor adapts a Monitor and a context to go-qemu's interface.
type boundMonitor struct {
	m   *Monitor
	ctx context.Context // go-qemu's interface has no context, and this value lives for one call
}

var _ goqemu.Monitor = boundMonitor{}

func (boundMonitor) Connect() error    { return nil }
func (boundMonitor) Disconnect() error { return nil }

// Events is not used; see Monitor.Subscribe.
func (boundMonitor) Events(context.Context) (<-chan goqemu.Event, error) {
	return nil, goqemu.ErrEventsNotSupported
}

// Run executes an encoded command and returns the encoded response.
func (b boundMonitor) Run(line []byte) ([]byte, error) {
	var c struct {
		Execute   string          `json:"execute"`
		Arguments json.RawMessage `json:"arguments"`
	}
	if err := json.Unmarshal(line, &c); err != nil {
		return nil, err
	}
	var result json.RawMessage
	if err := b.m.Run(b.ctx, c.Execute, c.Arguments, &result); err != nil {
		return nil, err
	}
	return json.Marshal(map[string]json.RawMessage{"return": result})
}
