package health

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"syscall"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Target is what a check probes.
type Target struct {
	// Address is host:port. If the port does not exist, it is empty and Why has the reason.
	Address string
	// Exec runs a script in the check's task. If that is impossible, it is nil and Why has the
	// reason.
	Exec ExecFunc
	Why  string
	// Dial connects to Address; nil connects from the host.
	Dial DialFunc
}

// Prober returns the prober for a check.
func (p *Pool) Prober(c *berthv1.Check, t Target) Prober {
	if dial := t.Dial; dial != nil {
		t.Dial = nil
		return dialingProber{p.Prober(c, t), dial}
	}
	kind := Type(c)
	switch {
	case kind == "script" && t.Exec != nil:
		return &scriptCheck{exec: t.Exec, command: c.GetCommand(), timeout: RulesOf(c).Timeout}
	case kind == "script" || t.Address == "" && t.Why != "":
		return failingProber(t.Why)
	case kind == "image": // the runner turns an image's HEALTHCHECK into a script check
		return failingProber("the task's image has no HEALTHCHECK")
	case kind == "http":
		return p.newHTTP(c, t.Address)
	case kind == "tcp":
		return tcpCheck(t.Address)
	case kind == "grpc":
		return newGRPC(c, t.Address)
	}
	return failingProber(fmt.Sprintf("this agent does not support checks of type %q", kind))
}

// failingProber is a check that cannot run. Its value is the reason.
type failingProber string

func (f failingProber) Probe(context.Context) Outcome { return Outcome{Output: string(f)} }

// tcpCheck passes if the address accepts a connection.
type tcpCheck string

func (a tcpCheck) Probe(ctx context.Context) Outcome {
	conn, err := dialerOf(ctx)(ctx, "tcp", string(a))
	if err != nil {
		return netErrorOutcome(err)
	}
	conn.Close()
	return Outcome{OK: true, Output: "connected to " + string(a)}
}

// netErrorOutcome returns the outcome of a check that got no response.
func netErrorOutcome(err error) Outcome {
	return Outcome{Unknown: isLocalShortage(err), Output: netErrorText(err)}
}

// isLocalShortage reports whether the agent lacked the file descriptors or memory for a connection.
func isLocalShortage(err error) bool {
	errno, _ := errors.AsType[syscall.Errno](err)
	return errno == syscall.EMFILE || errno == syscall.ENFILE || errno == syscall.ENOBUFS || errno == syscall.ENOMEM
}

// netErrorText returns the essential part of a network error.
func netErrorText(err error) string {
	var errno syscall.Errno
	var timeout interface{ Timeout() bool }
	switch {
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, os.ErrDeadlineExceeded), errors.As(err, &timeout) && timeout.Timeout():
		return "timed out"
	case errors.As(err, &errno):
		return errno.Error()
	}
	text := err.Error()
	if op := (*net.OpError)(nil); errors.As(err, &op) {
		text = op.Err.Error()
	}
	return strings.TrimSpace(text)
}
