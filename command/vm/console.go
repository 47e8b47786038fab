package vm

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// consoleFlags are the flags of the verb console.
type consoleFlags struct {
	vnc    bool
	listen string
	linger time.Duration
}

func (s Subject) console(a *cli.App) *cobra.Command {
	var f consoleFlags
	cmd := s.verb(a, "console", s.pick("", "[TASK]"), "Attach to a VM's serial console or display",
		"Prints recent console output first. On a terminal, all keys go to the VM; detach with Ctrl-], or with ~. at the start of a line. "+
			"If standard input is not a terminal, it is sent to the console, and the command detaches after the input ends and the -linger time has passed. Detaching does not affect the VM.\n\n"+
			"With -vnc, forwards a local port to the VM's display for a VNC viewer, until you press Ctrl-C.", nil,
		func(ctx context.Context, c *client.Client, args []string) error {
			start := &berthv1.AttachStart{AllocId: args[0], Task: a.VM.GetTask(), Channel: "console"}
			if len(args) > 1 {
				start.Task = args[1]
			}
			if f.vnc {
				start.Channel = "vnc"
				return vnc(ctx, a, c, start, f.listen)
			}
			return console(ctx, a, c, start, f.linger)
		})
	cmd.Example = fmt.Sprintf("  %[1]s %[2]s\n  printf 'uname -a\\n' | %[1]s -linger 1s %[2]s\n  %[1]s -vnc %[2]s", s.pick("berth vm console", "berth alloc console"), s.pick("db", "8f3a"))
	cmd.Flags().BoolVar(&f.vnc, "vnc", false, "forward a local port to the VM's display")
	cmd.Flags().StringVar(&f.listen, "listen", "127.0.0.1:0", "local `address` for -vnc; port 0 picks a free port")
	cmd.Flags().DurationVar(&f.linger, "linger", 2*time.Second, "`duration` to stay attached after piped input ends")
	return cmd
}

// console connects a serial console to the standard streams.
func console(ctx context.Context, a *cli.App, c *client.Client, start *berthv1.AttachStart, linger time.Duration) error {
	return a.AttachConsole(ctx, cli.Named(a, start.GetAllocId()), "VM", linger, func(ctx context.Context, in io.Reader) error { return c.Attach(ctx, start, in, a.Out) })
}

// vnc forwards each connection on a local port to the VM's display until ctx is cancelled.
func vnc(ctx context.Context, a *cli.App, c *client.Client, start *berthv1.AttachStart, listen string) error {
	l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", listen)
	if err != nil {
		return problem.New(problem.Invalid, "-listen", "%w", err)
	}
	stop := context.AfterFunc(ctx, func() { _ = l.Close() })
	defer stop()
	defer l.Close()
	host, port, _ := net.SplitHostPort(l.Addr().String())
	a.Printf("Forwarding the display of %s to %s (vncviewer %s::%s). Press Ctrl-C to stop.\n", cli.Named(a, start.GetAllocId()), l.Addr(), host, port)
	var viewers sync.WaitGroup
	defer viewers.Wait()
	refused := make(chan error, 1)
	for {
		conn, err := l.Accept()
		if err != nil {
			select {
			case reason := <-refused:
				return reason
			default:
			}
			if ctx.Err() != nil {
				return nil
			}
			return fmt.Errorf("waiting for viewers: %w", err)
		}
		viewers.Go(func() {
			defer conn.Close()
			unblock := context.AfterFunc(ctx, func() { _ = conn.Close() })
			defer unblock()
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			in := &cli.EofReader{From: conn, OnEOF: cancel}
			err := c.Attach(ctx, start, in, conn)
			if err == nil || ctx.Err() != nil || errors.Is(err, net.ErrClosed) {
				return
			}
			select { // later connections would fail in the same way
			case refused <- err:
				_ = l.Close()
			default:
			}
		})
	}
}
