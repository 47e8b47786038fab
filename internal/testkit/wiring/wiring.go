// Package wiring creates and connects named network namespaces for tests and demos. It needs root
// and iproute2.
package wiring

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Namespace is the name of a network namespace, as in `ip netns`. "" is the process's own.
type Namespace string

// Path returns the file that pins the namespace.
func (n Namespace) Path() string { return "/run/netns/" + string(n) }

// Create creates the namespace, with its loopback device up.
func (n Namespace) Create() error {
	if err := Namespace("").IP("netns add " + string(n)); err != nil {
		return err
	}
	return n.IP("link set lo up")
}

// Delete removes the namespace.
func (n Namespace) Delete() error { return Namespace("").IP("netns delete " + string(n)) }

// IP runs commands of the program ip in the namespace.
func (n Namespace) IP(commands ...string) error {
	cmd := exec.Command("ip", "-batch", "-")
	if n != "" {
		cmd = exec.Command("ip", "-n", string(n), "-batch", "-")
	}
	cmd.Stdin = strings.NewReader(strings.Join(commands, "\n"))
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("ip %q: %w: %s", commands, err, out)
	}
	return nil
}

// Do runs f in the namespace. The sockets and processes that f creates belong to the namespace, but
// the goroutines that it starts run outside.
func (n Namespace) Do(f func() error) error {
	if n == "" {
		return f()
	}
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread()
		own, err := os.Open("/proc/thread-self/ns/net")
		if err != nil {
			done <- err
			return
		}
		defer own.Close()
		target, err := os.Open(n.Path())
		if err != nil {
			done <- err
			return
		}
		defer target.Close()
		if err = unix.Setns(int(target.Fd()), unix.CLONE_NEWNET); err == nil {
			err = f()
		}
		if unix.Setns(int(own.Fd()), unix.CLONE_NEWNET) == nil {
			runtime.UnlockOSThread()
		}
		done <- err
	}()
	return <-done
}

// Dial connects from the namespace to IP:PORT.
func (n Namespace) Dial(ctx context.Context, network, address string) (conn net.Conn, err error) {
	err = n.Do(func() (err error) {
		conn, err = new(net.Dialer).DialContext(ctx, network, address)
		return err
	})
	return conn, err
}

// Listen listens in the namespace.
func (n Namespace) Listen(network, address string) (l net.Listener, err error) {
	err = n.Do(func() (err error) {
		l, err = net.Listen(network, address)
		return err
	})
	return l, err
}

// Connect joins two namespaces with a veth pair. Both ends compute their checksums, which the
// userspace datapath of Open vSwitch requires.
func Connect(a Namespace, aDevice string, b Namespace, bDevice string) error {
	peer := cmp.Or(string(b), strconv.Itoa(os.Getpid()))
	if err := a.IP(fmt.Sprintf("link add name %s up type veth peer name %s netns %s", aDevice, bDevice, peer)); err != nil {
		return err
	}
	return errors.Join(b.IP("link set "+bDevice+" up"), a.disableOffload(aDevice), b.disableOffload(bDevice))
}

func (n Namespace) disableOffload(device string) error {
	return n.Do(func() error {
		fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
		if err != nil {
			return err
		}
		defer unix.Close(fd)
		request := struct {
			name [unix.IFNAMSIZ]byte
			data *[2]uint32
			_    [16]byte
		}{data: &[2]uint32{unix.ETHTOOL_STXCSUM, 0}}
		copy(request.name[:], device)
		if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), unix.SIOCETHTOOL, uintptr(unsafe.Pointer(&request))); errno != 0 {
			return fmt.Errorf("disabling checksum offload on %s: %w", device, errno)
		}
		return nil
	})
}
