package command

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"time"

	"golang.org/x/term"
)

// attachConsole runs attach with standard input until the user detaches.
func (a *app) attachConsole(parent context.Context, name string, linger time.Duration, attach func(context.Context, io.Reader) error) error {
	ctx, detach := context.WithCancel(parent)
	defer detach()
	in := consoleInput{from: a.In, onEOF: func() { time.AfterFunc(linger, detach) }}
	if tty, ok := a.In.(*os.File); ok && a.term.In && a.term.Out {
		before, err := term.MakeRaw(int(tty.Fd()))
		if err != nil {
			return fmt.Errorf("putting the terminal in raw mode: %w", err)
		}
		defer func() { _ = term.Restore(int(tty.Fd()), before) }()
		fmt.Fprintf(a.Err, "Attached to the console of %s. Press Ctrl-] to detach.\r\n", name)
		in.onEscape = detach
	}
	if err := attach(ctx, in); ctx.Err() == nil {
		return err
	}
	return nil
}

type consoleInput struct {
	from            io.Reader
	onEOF, onEscape func()
}

func (c consoleInput) Read(p []byte) (int, error) {
	n, err := c.from.Read(p)
	if i := bytes.IndexByte(p[:n], 0x1d); i >= 0 && c.onEscape != nil {
		c.onEscape()
		return i, io.EOF
	}
	if err != nil {
		c.onEOF()
	}
	return n, err
}
