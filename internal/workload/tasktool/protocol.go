package tasktool

import (
	"strings"
	"time"
)

// A session is an SSH server. The API has authenticated every connection, so the server asks for no credentials.
// In addition to the standard channels, AttachChannel connects one client to the session's command. Payloads are in
// the format of ssh.Marshal. Sessions outlive upgrades, so a changed payload needs a new name.
const (
	// AttachChannel is opened with an Attach. Its data are the command's standard streams.
	AttachChannel = "attach@berth"
	// StartRequest is sent by the session before any output, with the Offsets at which the output starts.
	StartRequest = "start@berth"
	// ResizeRequest is sent by the client, with a Size.
	ResizeRequest = "window-change"
	// EOFRequest is sent by the client before it ends its input, which a lost connection also does.
	EOFRequest = "eof@berth"
	// NoticeRequest is sent by the session. Its payload is a message for the user.
	NoticeRequest = "notice@berth"
	// EndRequest is sent by the session after all output, with an End. The client replies once it has read the output.
	EndRequest = "end@berth"
)

// Grace is how long an ephemeral session waits for its client to connect or reconnect. It is also the time after which
// a silent connection is closed.
const Grace = 30 * time.Second

// Attach describes a client.
type Attach struct {
	// Term is the terminal's type. If it is empty, the command of an ephemeral session runs without a terminal.
	Term          string
	Columns, Rows uint32
	// Resume asks for the output from Stdout and Stderr on, instead of its last lines. Stdin counts the input so far.
	Resume                bool
	Stdin, Stdout, Stderr uint64
}

// Offsets are positions in the command's output.
type Offsets struct{ Stdout, Stderr uint64 }

// Size is the size of a terminal, as in RFC 4254, section 6.7.
type Size struct{ Columns, Rows, Width, Height uint32 }

// End is the reason why an attachment ends.
type End struct {
	// Replaced is set if another client has attached. Otherwise the command has exited.
	Replaced bool
	// Code is the exit code, or 128 plus the number of a signal.
	Code uint32
	// Stopped is set if the task was told to stop.
	Stopped bool
}

// Status is the state of a session.
type Status struct {
	Clients      uint32    `json:"clients"`
	LastActivity time.Time `json:"last_activity"`
	IdleDeadline time.Time `json:"idle_deadline,omitzero"`
	Warned       bool      `json:"warned"`
}

// FormatDuration is like Duration.String, without trailing zero units.
func FormatDuration(d time.Duration) string {
	return strings.Replace(strings.Replace(d.String(), "m0s", "m", 1), "h0m", "h", 1)
}
