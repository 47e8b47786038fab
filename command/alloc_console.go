package command

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// consoleFlags are the flags of `alloc console`.
type consoleFlags struct {
	vnc    bool
	listen string
	linger time.Duration
}

func (a *app) allocConsole() *cobra.Command {
	var f consoleFlags
	cmd := a.leaf("console ALLOC [TASK]", "Attach to a VM's serial console or display",
		"Prints recent console output first. On a terminal, all keys go to the VM; detach with Ctrl-], or with ~. at the start of a line. "+
			"If standard input is not a terminal, it is sent to the console, and the command detaches after the input ends and the -linger time has passed. Detaching does not affect the VM.\n\n"+
			"With -vnc, forwards a local port to the VM's display for a VNC viewer, until you press Ctrl-C.",
		func(ctx context.Context, args []string) error {
			c, err := a.api()
			if err != nil {
				return err
			}
			start := &berthv1.AttachStart{AllocId: args[0], Channel: "console"}
			if len(args) > 1 {
				start.Task = args[1]
			}
			if f.vnc {
				start.Channel = "vnc"
				return a.vnc(ctx, c, start, f.listen)
			}
			return a.console(ctx, c, start, f.linger)
		})
	cmd.Example = "  berth alloc console 8f3a\n  printf 'uname -a\\n' | berth alloc console -linger 1s 8f3a\n  berth alloc console -vnc 8f3a"
	cmd.Flags().BoolVar(&f.vnc, "vnc", false, "forward a local port to the VM's display")
	cmd.Flags().StringVar(&f.listen, "listen", "127.0.0.1:0", "local `address` for -vnc; port 0 picks a free port")
	cmd.Flags().DurationVar(&f.linger, "linger", 2*time.Second, "`duration` to stay attached after piped input ends")
	cmd.ValidArgsFunction = a.completeAllocs
	return cmd
}

// console connects a serial console to the standard streams.
func (a *app) console(ctx context.Context, c *client.Client, start *berthv1.AttachStart, linger time.Duration) error {
	return a.attachConsole(ctx, start.GetAllocId(), "VM", linger, func(ctx context.Context, in io.Reader) error { return c.Attach(ctx, start, in, a.Out) })
}

// attachConsole runs attach with standard input until the user detaches. kind is "VM" or "machine".
func (a *app) attachConsole(ctx context.Context, name, kind string, linger time.Duration, attach func(context.Context, io.Reader) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if a.term.In && a.term.Out {
		in, ok := a.In.(*os.File)
		if !ok {
			return problem.New(problem.Internal, "", "standard input is not a file")
		}
		oldState, err := term.MakeRaw(int(in.Fd()))
		if err != nil {
			return problem.New(problem.Unsupported, "", "cannot put the terminal in raw mode: %w", err)
		}
		defer func() { _ = term.Restore(int(in.Fd()), oldState) }()
		// In raw mode, lines need a carriage return.
		fmt.Fprintf(a.Err, "Attached to the console of %s. Press Ctrl-] to detach.\r\n", name)
		input := &escapeReader{from: a.In, detach: cancel, atLineStart: true}
		err = attach(ctx, input)
		switch {
		case input.hasDetached():
			fmt.Fprintf(a.Err, "\r\nDetached from the console of %s. The %s keeps running.\r\n", name, kind)
			return nil
		case err == nil:
			fmt.Fprintf(a.Err, "\r\nThe console of %s closed because the %s stopped.\r\n", name, kind)
		}
		return err
	}
	stdin := &eofReader{from: a.In, onEOF: func() { time.AfterFunc(linger, cancel) }}
	err := attach(ctx, stdin)
	if stdin.reachedEOF() && ctx.Err() != nil {
		return nil
	}
	return err
}

// escapeReader forwards typed input until it reads Ctrl-], or ~. at the start of a line.
type escapeReader struct {
	from   io.Reader
	detach func()
	// atLineStart is set at the start of a line. tilde is set while a leading ~ is buffered.
	atLineStart, tilde bool
	ready              []byte // input not yet returned
	mu                 sync.Mutex
	detached           bool
}

const ctrlBracket = 0x1d

func (k *escapeReader) hasDetached() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.detached
}

// Read returns io.EOF after the escape sequence.
func (k *escapeReader) Read(p []byte) (int, error) {
	for len(k.ready) == 0 {
		if k.hasDetached() {
			return 0, io.EOF
		}
		n, err := k.from.Read(p)
		k.scan(p[:n])
		if err != nil && len(k.ready) == 0 {
			return 0, err
		}
	}
	n := copy(p, k.ready)
	k.ready = k.ready[n:]
	return n, nil
}

// scan appends typed input to k.ready, and detaches at the escape sequence.
func (k *escapeReader) scan(typed []byte) {
	for _, b := range typed {
		switch {
		case b == ctrlBracket, k.tilde && b == '.':
			k.mu.Lock()
			k.detached = true
			k.mu.Unlock()
			k.detach()
			return
		case k.atLineStart && !k.tilde && b == '~':
			k.tilde = true
			continue
		case k.tilde && b != '~': // ~~ sends one ~
			k.ready = append(k.ready, '~')
		}
		k.tilde = false
		k.ready = append(k.ready, b)
		k.atLineStart = b == '\r' || b == '\n'
	}
}

// eofReader calls onEOF when its reader is exhausted.
type eofReader struct {
	from  io.Reader
	onEOF func()
	mu    sync.Mutex
	done  bool
}

func (t *eofReader) Read(p []byte) (int, error) {
	n, err := t.from.Read(p)
	if err != nil {
		t.mu.Lock()
		first := !t.done
		t.done = true
		t.mu.Unlock()
		if first {
			t.onEOF()
		}
	}
	return n, err
}

func (t *eofReader) reachedEOF() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.done
}

// vnc forwards each connection on a local port to the VM's display until ctx is cancelled.
func (a *app) vnc(ctx context.Context, c *client.Client, start *berthv1.AttachStart, listen string) error {
	l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", listen)
	if err != nil {
		return problem.New(problem.Invalid, "-listen", "%w", err)
	}
	stop := context.AfterFunc(ctx, func() { _ = l.Close() })
	defer stop()
	defer l.Close()
	host, port, _ := net.SplitHostPort(l.Addr().String())
	a.printf("Forwarding the display of %s to %s (vncviewer %s::%s). Press Ctrl-C to stop.\n", start.GetAllocId(), l.Addr(), host, port)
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
			in := &eofReader{from: conn, onEOF: cancel}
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
