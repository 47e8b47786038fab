package cli

import (
	"context"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/berthd/berth/internal/lib/hostos"
)

// interruptGrace is how long a command may clean up after a signal. A command that is blocked on
// input or busy computing does not notice its cancelled context, and is then abandoned.
const interruptGrace = 750 * time.Millisecond

// duplicateWindow is how long further signals count as the first. timeout(1) signals both its child and its process group.
var duplicateWindow = 200 * time.Millisecond

// slowToStop lists the commands, other than daemons, that undo changes to the host or save a file after a signal.
var slowToStop = []string{"berth bench", "berth machine ramdisk", "berth network capture"}

// NeedsTimeToStop reports whether a command must never be abandoned.
func NeedsTimeToStop(cmd *cobra.Command) bool {
	return cmd.Annotations[AnnotationDaemon] != "" ||
		slices.ContainsFunc(slowToStop, func(path string) bool { return strings.HasPrefix(cmd.CommandPath(), path) })
}

// RunInterruptibly returns the exit code of run. The first SIGINT or SIGTERM cancels run's context,
// and a second one terminates the process. Unless patient is set, RunInterruptibly returns 128 plus
// the signal's number if run is still busy after interruptGrace.
func (a *App) RunInterruptibly(ctx context.Context, patient bool, run func(context.Context) int) int {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	defer signal.Stop(signals)
	restore := a.saveTerminal()
	done := make(chan int, 1)
	go func() { done <- run(ctx) }()

	var received os.Signal
	select {
	case code := <-done:
		return code
	case received = <-signals:
	}
	time.AfterFunc(duplicateWindow, func() { signal.Stop(signals) })
	cancel()
	var timeout <-chan time.Time
	if !patient && !a.Patient.Load() {
		timeout = time.After(interruptGrace)
	}
	select {
	case code := <-done:
		return code
	case <-timeout:
	}
	restore()
	if received == syscall.SIGTERM {
		return 128 + int(syscall.SIGTERM)
	}
	return ExitInterrupted
}

// saveTerminal returns a function that restores the terminal's current mode, which a password
// prompt or a console changes.
func (a *App) saveTerminal() (restore func()) {
	in, ok := a.In.(*os.File)
	if !ok || !a.Term.In {
		return func() {}
	}
	fd := int(in.Fd())
	mode, err := term.GetState(fd)
	return func() {
		if err == nil && hostos.InForeground(fd) {
			_ = term.Restore(fd, mode)
		}
	}
}
