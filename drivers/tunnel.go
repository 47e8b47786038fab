package drivers

import (
	"context"
	"net"
)

// Dialer is an optional extension of a Driver, for tasks that the agent cannot reach through a network namespace or a
// tap of its own. The plugin protocol does not carry it.
type Dialer interface {
	// Dial connects to a TCP port of a running task, and never to anything else. The connection has the method
	// CloseWrite. Unavailable means that the task does not accept the connection now.
	Dial(ctx context.Context, task *Task, port uint16) (net.Conn, error)
}

// GuestAccess is an optional extension of a VM driver. The plugin protocol does not carry it.
type GuestAccess interface {
	// GuestIdentity returns a value that a VM keeps for as long as it keeps its SSH host keys, and that no later VM
	// has. It returns Conflict unless the VM's CPUs are running.
	GuestIdentity(ctx context.Context, task *Task) (string, error)
	// SetLogin changes an account in the guest. Its errors do not contain the password.
	SetLogin(ctx context.Context, id string, login *Login) error
}

// Login is a change to an account in a guest.
type Login struct {
	User string
	// Password is in plain text, or empty to keep the current one.
	Password string
	// SSHKeys are added to the authorized keys. With ReplaceKeys, the other keys are removed.
	SSHKeys     []string
	ReplaceKeys bool
}
