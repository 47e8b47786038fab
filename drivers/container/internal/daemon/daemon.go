// Package daemon connects the container driver to containerd: either the system's daemon or a
// private one that is started on first use.
package daemon

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"time"

	containerd "github.com/containerd/containerd/v2/client"
	"github.com/containerd/log"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
)

const (
	// Namespace is the containerd namespace of Berth's images and containers.
	Namespace = "berth"
	// connectTimeout is how long a call waits for a containerd that may be restarting.
	connectTimeout = 5 * time.Second
	// startTimeout is how long a private containerd may take to start.
	startTimeout = time.Minute
)

// Daemon is a connection to containerd that reconnects automatically.
type Daemon struct {
	socket string
	dir    string // data directory of a private containerd; empty for the system daemon

	mu      sync.Mutex
	client  *containerd.Client
	process *process
	closed  bool
}

// System returns a Daemon for a containerd that is managed elsewhere.
func System(socket string) *Daemon { return &Daemon{socket: socket} }

// Private returns a Daemon that runs containerd with its data in dir. containerd exits when the
// calling process does. Its containers keep running, and the next Daemon in dir finds them.
func Private(dir string) *Daemon { return &Daemon{socket: privateSocket(dir), dir: dir} }

// Socket returns the path of containerd's socket.
func (d *Daemon) Socket() string { return d.socket }

// Listening reports whether the socket accepts connections. It never starts containerd.
func (d *Daemon) Listening() bool {
	conn, err := net.DialTimeout("unix", d.socket, time.Second)
	if err == nil {
		conn.Close()
	}
	return err == nil
}

// Client returns a connected client. It starts a private containerd that is not running.
func (d *Daemon) Client(ctx context.Context) (*containerd.Client, error) {
	client, p, err := d.open()
	if err != nil {
		return nil, problem.New(problem.Unavailable, "", "cannot connect to containerd: %w", err)
	}
	timeout := connectTimeout
	if p != nil {
		timeout = startTimeout
	}
	conn := client.Conn().(*grpc.ClientConn)
	for deadline := time.Now().Add(timeout); conn.GetState() != connectivity.Ready; {
		switch {
		case ctx.Err() != nil:
			return nil, ctx.Err()
		case p != nil && p.exited():
			return nil, problem.New(problem.Unavailable, "", "the private containerd exited: %s", p.lastLogLine())
		case time.Now().After(deadline):
			return nil, d.Unreachable()
		}
		conn.Connect()
		delay.Sleep(ctx, 20*time.Millisecond)
	}
	return client, nil
}

// Unreachable returns the error for a containerd that does not respond.
func (d *Daemon) Unreachable() error {
	p := problem.New(problem.Unavailable, "", "containerd is not reachable at %s", d.socket)
	if d.dir != "" {
		return p.WithRemedy("see %s/%s", d.dir, logFile)
	}
	return p.WithRemedy("start it with: systemctl start containerd")
}

func (d *Daemon) open() (_ *containerd.Client, _ *process, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed {
		return nil, nil, errors.New("the driver is shut down")
	}
	if d.dir != "" && (d.process == nil || d.process.exited()) {
		if d.process, err = startProcess(d.dir, d.socket); err != nil {
			return nil, nil, err
		}
	}
	if d.process != nil {
		d.process.rotateLog() // the driver's probe gets here even on an idle node
	}
	if d.client == nil {
		log.L.Logger.SetOutput(io.Discard) // the library also returns the errors that it logs
		d.client, err = containerd.New(d.socket, containerd.WithDefaultNamespace(Namespace), containerd.WithDialOpts([]grpc.DialOption{
			grpc.WithTransportCredentials(insecure.NewCredentials()),
			grpc.WithConnectParams(grpc.ConnectParams{
				Backoff:           backoff.Config{BaseDelay: 20 * time.Millisecond, Multiplier: 1.3, MaxDelay: time.Second},
				MinConnectTimeout: connectTimeout,
			}),
		}))
	}
	return d.client, d.process, err
}

// Close closes the connection and stops a private containerd.
func (d *Daemon) Close() {
	d.mu.Lock()
	client, p := d.client, d.process
	d.client, d.process, d.closed = nil, nil, true
	d.mu.Unlock()
	if client != nil {
		client.Close()
	}
	if p != nil {
		p.stop()
	}
}
