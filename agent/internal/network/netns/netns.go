// Package netns manages the network namespaces of allocations. Each is pinned by a bind mount, so
// it outlives the agent and the tasks that join it.
package netns

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

const threadNamespace = "/proc/thread-self/ns/net"

// Namespace is the path of a pinned network namespace. The empty value is the host's namespace.
type Namespace string

// Of returns the namespace of an allocation, which need not exist.
func Of(allocID string) Namespace { return Namespace("/run/berth/netns/" + allocID) }

// OfNetwork returns the namespace that holds a node's DNS port on a tenant network.
func OfNetwork(nodeID, namespace, network string) Namespace {
	return Of(fmt.Sprintf("dns-%.16x", sha256.Sum256([]byte(nodeID+"/"+namespace+"/"+network))))
}

// Exists reports whether the namespace is pinned.
func (n Namespace) Exists() bool {
	var st unix.Statfs_t
	return unix.Statfs(string(n), &st) == nil && st.Type == unix.NSFS_MAGIC
}

// Create creates and pins the namespace, unless it exists.
func (n Namespace) Create() error {
	if n.Exists() {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(string(n)), 0o755); err != nil {
		return err
	}
	if err := os.WriteFile(string(n), nil, 0o600); err != nil {
		return err
	}
	return onThread(func() error {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return err
		}
		return unix.Mount(threadNamespace, string(n), "", unix.MS_BIND, "")
	})
}

// Temporary runs f in a new, empty namespace that is not pinned.
func Temporary(f func() error) error {
	return onThread(func() error {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return fmt.Errorf("creating a network namespace: %w", err)
		}
		return f()
	})
}

// Remove unpins the namespace, if it exists. The kernel destroys it when its last process and
// socket are gone.
func (n Namespace) Remove() error {
	_ = unix.Unmount(string(n), unix.MNT_DETACH) // Remove fails if it is still mounted
	if err := os.Remove(string(n)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// Do runs f in the namespace. Sockets and processes that f creates belong to the namespace, but
// goroutines that f starts run outside it.
func (n Namespace) Do(f func() error) error {
	if n == "" {
		return f()
	}
	target, err := os.Open(string(n))
	if err != nil {
		return err
	}
	defer target.Close()
	probeStack()
	return onThread(func() error {
		if err := unix.Setns(int(target.Fd()), unix.CLONE_NEWNET); err != nil {
			return fmt.Errorf("entering %s: %w", n, err)
		}
		return f()
	})
}

// probeStack makes package net detect dual-stack support in the host's namespace. It does that once per process,
// by binding loopback addresses. In a namespace without them, all later wildcard listeners would have only IPv4.
var probeStack = sync.OnceFunc(func() {
	abort := net.ListenConfig{Control: func(string, string, syscall.RawConn) error { return errors.ErrUnsupported }}
	_, _ = abort.ListenPacket(context.Background(), "udp", ":0") // fails after the probe, before it binds
})

// Dial connects from the namespace to address, which must be IP:PORT.
func (n Namespace) Dial(ctx context.Context, network, address string) (conn net.Conn, err error) {
	err = n.Do(func() (err error) {
		conn, err = new(net.Dialer).DialContext(ctx, network, address)
		return err
	})
	return conn, err
}

// onThread runs f on a locked thread and then restores the thread's namespace. Letting the thread
// exit instead would send the parent-death signal to any process that it has started.
func onThread(f func() error) error {
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread()
		host, err := os.Open(threadNamespace)
		if err != nil {
			runtime.UnlockOSThread()
			done <- err
			return
		}
		defer host.Close()
		err = f()
		if unix.Setns(int(host.Fd()), unix.CLONE_NEWNET) == nil {
			runtime.UnlockOSThread()
		}
		done <- err
	}()
	return <-done
}
