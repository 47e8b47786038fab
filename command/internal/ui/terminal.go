package ui

import (
	"io"
	"os"

	"golang.org/x/term"
)

// Terminal describes the standard streams.
type Terminal struct {
	// In, Out and Err report whether each stream is a terminal.
	In, Out, Err bool
	Color        bool
	// Width is the number of columns of standard output, or 0 if it is not a terminal.
	Width int
}

// DetectTerminal inspects the streams. Colour requires a terminal, and is disabled by NO_COLOR
// (no-color.org) and TERM=dumb.
func DetectTerminal(stdin io.Reader, stdout, stderr io.Writer, getenv func(string) string) Terminal {
	t := Terminal{In: IsTerminal(stdin), Out: IsTerminal(stdout), Err: IsTerminal(stderr)}
	if f, ok := stdout.(*os.File); ok && t.Out {
		if w, _, err := term.GetSize(int(f.Fd())); err == nil && w > 0 {
			t.Width = w
		} else {
			t.Width = 80
		}
	}
	t.Color = t.Out && getenv("NO_COLOR") == "" && getenv("TERM") != "dumb"
	return t
}

// IsTerminal reports whether stream is a file that refers to a terminal.
func IsTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// Style is an ANSI text attribute.
type Style string

// Styles.
const (
	Plain Style = ""
	Good  Style = "\x1b[32m"
	Warn  Style = "\x1b[33m"
	Bad   Style = "\x1b[31m"
	Bold  Style = "\x1b[1m"
	Faint Style = "\x1b[2m"
)

// StatusStyle returns the style of a status word.
func StatusStyle(status string) Style {
	switch status {
	case "running", "ready", "complete", "alive", "healthy", "eligible", "started", "passing", "successful", "succeeded", "placed", "deployed", "connected", "passed":
		return Good
	case "pending", "blocked", "initializing", "disconnected", "unknown", "canary", "not ready", "ineligible", "suspect", "waiting", "preparing", "paused", "suspended", "not placed",
		"starting", "degraded", "restarting", "restoring", "stopping", "joining", "slow", "incomplete":
		return Warn
	case "failed", "timed out", "lost", "down", "unhealthy", "failing", "panicked", "crash-looping", "incompatible", "refused":
		return Bad
	case "dead", "superseded", "left", "stopped", "cancelled", "asleep":
		return Faint
	}
	return Plain
}

// Apply wraps text in the style's escape sequences.
func (s Style) Apply(text string) string {
	if s == Plain || text == "" {
		return text
	}
	return string(s) + text + "\x1b[0m"
}
