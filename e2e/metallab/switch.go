package main

import (
	"context"
	"fmt"
	"net"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/internal/lib/delay"
)

// announce sends LLDP on a machine's port, as switch "lab-switch" with port "swpN", until ctx is
// cancelled.
func announce(ctx context.Context, tap string, number int) {
	const switchMAC = "\x52\x54\x00\x77\x00\x00"
	tlv := func(kind byte, value string) string { return string([]byte{kind << 1, byte(len(value))}) + value }
	frame := "\x01\x80\xc2\x00\x00\x0e" + switchMAC + "\x88\xcc" +
		tlv(1, "\x04"+switchMAC) + tlv(2, fmt.Sprintf("\x05swp%d", number)) + tlv(3, "\x00\x78") + tlv(5, "lab-switch") + tlv(0, "")
	port, err := net.InterfaceByName(tap)
	var fd int
	if err == nil {
		fd, err = unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "metallab: cannot send LLDP:", err)
		return
	}
	defer unix.Close(fd)
	for {
		_ = unix.Sendto(fd, []byte(frame), 0, &unix.SockaddrLinklayer{Ifindex: port.Index}) // fails while the machine is off
		if delay.Sleep(ctx, time.Second) != nil {
			return
		}
	}
}
