package cli

import (
	"os"
	"os/signal"

	"golang.org/x/term"

	"github.com/berthd/berth/internal/lib/hostos"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// RawTerminal puts the terminal in raw mode, so that every key including Ctrl-C reaches the
// command, and reports size changes. restore undoes both.
func (a *App) RawTerminal(start *berthv1.ExecStart) (restore func(), resize <-chan *berthv1.TerminalSize, err error) {
	in, ok := a.In.(*os.File)
	if !ok {
		return nil, nil, problem.New(problem.Invalid, "-t", "standard input is not a terminal").WithRemedy("omit -t")
	}
	start.Size = terminalSize(in)
	if _, set := start.Env["TERM"]; !set && a.Getenv("TERM") != "" {
		start.Env["TERM"] = a.Getenv("TERM")
	}
	oldState, err := term.MakeRaw(int(in.Fd()))
	if err != nil {
		return nil, nil, problem.New(problem.Unsupported, "-t", "cannot put the terminal in raw mode: %w", err)
	}
	signals := make(chan os.Signal, 1)
	hostos.NotifyResize(signals)
	sizes := make(chan *berthv1.TerminalSize)
	stop, stopped := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(stopped)
		for {
			select {
			case <-stop:
				return
			case <-signals:
				select {
				case sizes <- terminalSize(in):
				case <-stop:
					return
				}
			}
		}
	}()
	return func() {
		signal.Stop(signals)
		close(stop)
		<-stopped
		_ = term.Restore(int(in.Fd()), oldState)
	}, sizes, nil
}

func terminalSize(f *os.File) *berthv1.TerminalSize {
	w, h, err := term.GetSize(int(f.Fd()))
	if err != nil || w <= 0 || h <= 0 {
		return &berthv1.TerminalSize{Columns: 80, Rows: 24}
	}
	return &berthv1.TerminalSize{Columns: uint32(w), Rows: uint32(h)}
}
