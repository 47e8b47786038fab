// Package bmc controls a machine through its baseboard management controller, over IPMI 2.0 or
// Redfish.
//
// A Client owns the single command connection to one BMC. It serializes and rate-limits commands,
// because some BMCs hang after a burst. Errors are problems that name the BMC and never contain
// its password: Denied for rejected credentials, Unavailable for a BMC that does not respond, and
// Unsupported for a missing feature. The conductor is the only caller.
package bmc

import (
	"context"
	"errors"
	"io"
	"time"

	"golang.org/x/time/rate"

	"github.com/berthd/berth/problem"
)

// Power is a machine's power state as its BMC reports it.
type Power string

// The power states. A machine that is still powering on or off is in state Changing.
const (
	On       Power = "on"
	Off      Power = "off"
	Changing Power = "changing"
)

// Action is a power command.
type Action string

// The power commands. PowerOff cuts the power; Shutdown asks the operating system to halt.
const (
	PowerOn  Action = "on"
	PowerOff Action = "off"
	Shutdown Action = "shutdown"
	Reset    Action = "reset"
)

// Device is a boot device.
type Device string

// The boot devices. NoOverride stands for the firmware's own boot order.
const (
	NoOverride Device = "none"
	Network    Device = "pxe"
	Disk       Device = "disk"
	Other      Device = "other"
)

// Boot overrides the firmware's boot order.
type Boot struct {
	Device Device
	// Persistent applies the override to every boot instead of only the next one.
	Persistent bool
	// Firmware is "bios", "uefi" or "". IPMI requires a value, so "" selects BIOS there.
	Firmware string
}

// Info describes a BMC and its machine. Any field may be empty.
type Info struct {
	Vendor, Model, Firmware, SystemUUID string
	CipherSuite                         int
}

// Sensor is one sensor reading.
type Sensor struct {
	Name  string
	Value float64
	Unit  string
	// Status is "ok", "warning", "critical" or, if there is no reading, "unknown".
	Status string
}

// Event is an entry of the system event log.
type Event struct {
	ID       string
	Time     time.Time
	Severity string
	Message  string
}

// MaxEvents is the number of most recent event log entries that Events returns.
const MaxEvents = 200

const (
	commandTimeout = 30 * time.Second
	// listTimeout bounds reading all sensors or events, which takes hundreds of requests.
	listTimeout = 2 * time.Minute
	// idleTimeout is how long an unused session stays open. BMCs have as few as four sessions,
	// and some expire one after 30 s.
	idleTimeout = 20 * time.Second
	sensorTTL   = 5 * time.Second
	// loginBackoff is the delay before retrying a rejected login, so that the BMC does not lock
	// the account.
	loginBackoff = 10 * time.Second
)

// protocol is a connection to a BMC. Its methods are not called concurrently, except console.
type protocol interface {
	connect(ctx context.Context) error
	close()
	info(ctx context.Context) (Info, error)
	power(ctx context.Context) (Power, error)
	setPower(ctx context.Context, action Action) error
	boot(ctx context.Context) (Device, error)
	setBoot(ctx context.Context, boot Boot) error
	sensors(ctx context.Context) ([]Sensor, error)
	events(ctx context.Context) ([]Event, error)
	// serial returns the IPMI service that carries the serial console.
	serial(ctx context.Context) (*ipmi, error)
}

// Client is the connection to one BMC. It connects on first use and after failures, and is safe
// for concurrent use.
type Client struct {
	address string
	proto   protocol

	lock       chan struct{} // holds a token while a command runs; guards the fields below
	connected  bool
	idle       *time.Timer
	rejected   error
	rejectedAt time.Time
	readings   []Sensor
	readAt     time.Time
}

// New returns a client for the BMC at e. It does not connect.
func New(e Endpoint) (*Client, error) {
	proto, err := e.protocol()
	if err != nil {
		return nil, err
	}
	return &Client{address: e.Address, proto: proto, lock: make(chan struct{}, 1)}, nil
}

// Close ends the session. A later command opens a new one.
func (c *Client) Close() {
	c.lock <- struct{}{}
	defer func() { <-c.lock }()
	c.disconnect()
}

func (c *Client) disconnect() {
	if c.connected {
		c.idle.Stop()
		c.proto.close()
		c.connected = false
	}
}

// Info describes the BMC.
func (c *Client) Info(ctx context.Context) (info Info, err error) {
	err = c.do(ctx, "read the BMC information", commandTimeout, func(ctx context.Context) (err error) {
		info, err = c.proto.info(ctx)
		return err
	})
	return info, err
}

// Power returns the current power state. It is never cached.
func (c *Client) Power(ctx context.Context) (state Power, err error) {
	err = c.do(ctx, "read the power state", commandTimeout, func(ctx context.Context) (err error) {
		state, err = c.proto.power(ctx)
		return err
	})
	return state, err
}

// SetPower sends a power command. Success means that the BMC accepted it, not that it took effect.
func (c *Client) SetPower(ctx context.Context, action Action) error {
	return c.do(ctx, "send the power command "+string(action), commandTimeout, func(ctx context.Context) error {
		return c.proto.setPower(ctx, action)
	})
}

// SetBoot sets the boot override and returns the device that the BMC reports afterwards, or "" if
// the BMC cannot read it back.
func (c *Client) SetBoot(ctx context.Context, boot Boot) (readBack Device, err error) {
	err = c.do(ctx, "set the boot device", commandTimeout, func(ctx context.Context) (err error) {
		if err := c.proto.setBoot(ctx, boot); err != nil {
			return err
		}
		if readBack, err = c.proto.boot(ctx); problem.Is(err, problem.Unsupported) {
			return nil
		}
		return err
	})
	return readBack, err
}

// Sensors returns all sensor readings, at most five seconds old. The caller must not change them.
func (c *Client) Sensors(ctx context.Context) (sensors []Sensor, err error) {
	err = c.do(ctx, "read the sensors", listTimeout, func(ctx context.Context) (err error) {
		if time.Since(c.readAt) < sensorTTL {
			sensors = c.readings
		} else if sensors, err = c.proto.sensors(ctx); err == nil {
			c.readings, c.readAt = sensors, time.Now()
		}
		return err
	})
	return sensors, err
}

// Events returns the last MaxEvents entries of the system event log, oldest first.
func (c *Client) Events(ctx context.Context) (events []Event, err error) {
	err = c.do(ctx, "read the event log", listTimeout, func(ctx context.Context) (err error) {
		events, err = c.proto.events(ctx)
		return err
	})
	return events[max(0, len(events)-MaxEvents):], err
}

// Console connects in and out to the serial console until ctx is cancelled, the input reaches EOF
// or the BMC drops the console. It takes the console over from any other session. Serial-over-LAN
// uses a separate session, so that console traffic does not delay commands.
func (c *Client) Console(ctx context.Context, in io.Reader, out io.Writer) error {
	var service *ipmi
	err := c.do(ctx, "find the serial console", commandTimeout, func(ctx context.Context) (err error) {
		service, err = c.proto.serial(ctx)
		return err
	})
	if err != nil {
		return err
	}
	return c.wrapError("use the serial console", service.console(ctx, in, out))
}

// do runs one command on the session. If a reused session has gone stale, for example because the
// BMC was reset, the command is repeated on a new one.
func (c *Client) do(ctx context.Context, operation string, timeout time.Duration, command func(context.Context) error) error {
	select {
	case c.lock <- struct{}{}:
		defer func() { <-c.lock }()
	case <-ctx.Done():
		return ctx.Err()
	}
	commandCtx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	reused := c.connected
	err := c.try(commandCtx, command)
	if err != nil && reused && !c.connected && commandCtx.Err() == nil {
		err = c.try(commandCtx, command)
	}
	if err != nil && ctx.Err() != nil {
		return ctx.Err()
	}
	return c.wrapError(operation, err)
}

func (c *Client) try(ctx context.Context, command func(context.Context) error) (err error) {
	defer func() { // a malformed response must not crash the agent in a library's parser
		if cause := recover(); cause != nil {
			c.disconnect()
			err = problem.New(problem.Internal, "", "malformed response: %v", cause).WithRemedy("update the BMC's firmware")
		}
	}()
	if time.Since(c.rejectedAt) < loginBackoff {
		return c.rejected
	}
	if !c.connected {
		if err = c.proto.connect(ctx); err == nil {
			c.connected, c.idle = true, time.AfterFunc(idleTimeout, c.Close)
		}
	}
	if err == nil {
		err = command(ctx)
		c.idle.Reset(idleTimeout)
	}
	if problem.Is(err, problem.Denied) {
		c.rejected, c.rejectedAt = err, time.Now()
	}
	if _, answered := errors.AsType[*problem.Error](err); err != nil && !answered {
		c.disconnect()
	}
	return err
}

// wrapError turns a protocol error into a problem. Protocols return problems for the BMC's answers
// and plain errors for transport failures.
func (c *Client) wrapError(operation string, err error) error {
	if err == nil {
		return nil
	}
	if p, ok := errors.AsType[*problem.Error](err); ok {
		return problem.New(p.Kind, "", "BMC %s: cannot %s: %s", c.address, operation, p.Reason).WithRemedy("%s", p.Remedy)
	}
	return problem.New(problem.Unavailable, "", "BMC %s does not respond: cannot %s: %w", c.address, operation, err).
		WithRemedy("check the BMC's address, its cable and the route from the conductor, or reset the BMC")
}

func errCredentials() error {
	return problem.New(problem.Denied, "", "the user name or password was rejected").
		WithRemedy("set the credentials of a BMC administrator with berth machine enroll -update")
}

// newLimiter allows perSecond requests on the wire, in bursts of at most ten.
func newLimiter(perSecond rate.Limit) *rate.Limiter { return rate.NewLimiter(perSecond, 10) }
