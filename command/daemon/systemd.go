package daemon

import (
	"context"
	"net"
	"os/exec"
	"strings"
	"time"
)

// notifySystemd sends a state to the datagram socket in NOTIFY_SOCKET (Type=notify), if that is
// set. Errors are ignored.
func notifySystemd(getenv func(string) string, state string) {
	name := getenv("NOTIFY_SOCKET")
	if name == "" {
		return
	}
	if name[0] == '@' {
		name = "\x00" + name[1:] // an abstract socket
	}
	conn, err := net.DialUnix("unixgram", nil, &net.UnixAddr{Name: name, Net: "unixgram"})
	if err != nil {
		return
	}
	defer conn.Close()
	_, _ = conn.Write([]byte(state))
}

// hostStopping reports whether systemd started this process and is shutting the host down.
func hostStopping(getenv func(string) string) bool {
	if getenv("NOTIFY_SOCKET") == "" {
		return false
	}
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	state, _ := exec.CommandContext(ctx, "systemctl", "is-system-running").Output() // exits non-zero in every state except "running"
	return strings.TrimSpace(string(state)) == "stopping"
}
