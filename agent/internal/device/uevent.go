package device

import (
	"context"
	"errors"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// WatchKernel calls Changed when the kernel reports a hardware change, until ctx is cancelled.
func (m *Manager) WatchKernel(ctx context.Context) error {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.NETLINK_KOBJECT_UEVENT)
	if err != nil {
		return err
	}
	socket := os.NewFile(uintptr(fd), "uevents")
	defer socket.Close()
	if err := unix.Bind(fd, &unix.SockaddrNetlink{Family: unix.AF_NETLINK, Groups: 1}); err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { socket.Close() })()
	buf := make([]byte, 4096)
	for {
		n, err := socket.Read(buf)
		// An event starts with "action@path". Ignore virtual devices, which every container
		// creates.
		header, _, _ := strings.Cut(string(buf[:n]), "\x00")
		switch {
		case ctx.Err() != nil:
			return nil
		case errors.Is(err, unix.ENOBUFS), strings.Contains(header, "@/devices/") && !strings.Contains(header, "@/devices/virtual/"):
			m.Changed()
		case err != nil:
			return err
		}
	}
}
