package qemu

import (
	"context"
	"net"
	"os"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/problem"
)

// The driver assigns no I/O thread to a disk before machine.IOThreadVersion, but earlier releases did. This file protects
// the VMs that they started.

// hasEarlierIOThreads reports whether an earlier release launched a QEMU with I/O threads.
func (r *record) hasEarlierIOThreads() bool { return r.User == nil && len(r.Machine.IOThreads) > 0 }

// checkIOThreads refuses an operation that could deadlock such a QEMU.
func (t *task) checkIOThreads(ctx context.Context, r *record) error {
	if r.hasEarlierIOThreads() && r.Machine.HasUnsafeIOThreads(t.d.host.get(ctx)) {
		return problem.New(problem.Conflict, "", "QEMU before 9.0 could hang, because the VM's disks are in I/O threads").WithRemedy("restart or migrate the VM first")
	}
	return nil
}

// QEMU's NBD server handles a disconnection in the disk's I/O thread. Before version 9.0, builds with the fix for
// CVE-2024-7409, such as Debian 12's, assert that this is the main thread, and abort. So a backup never disconnects,
// not even when the agent is killed: another process holds its socket until nbd-server-stop closes QEMU's end.

// holdScript waits until the pipe on descriptor 4 is closed. It then discards the replies on the socket 3 until QEMU
// closes that, because a reply that cannot be sent would block QEMU at the guest's next reset.
const holdScript = `read -r _ <&4; exec cat <&3 >/dev/null 2>&1`

// holdOpen starts that process for a new connection, if the VM needs it. The caller calls release when it has
// closed conn.
func (t *task) holdOpen(conn *net.UnixConn) (release func(), err error) {
	r, err := t.started()
	if err != nil || !r.hasEarlierIOThreads() {
		return func() {}, err
	}
	socket, err := conn.File()
	if err != nil {
		return nil, err
	}
	defer socket.Close()
	if err := unix.SetNonblock(int(socket.Fd()), false); err != nil { // for cat; conn.Close now waits for a pending reply
		return nil, err
	}
	closed, open, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer closed.Close()
	if _, err := start(t.dir, t.group, []*os.File{socket, closed}, 0, "/bin/sh", []string{"-c", holdScript}); err != nil {
		open.Close()
		return nil, err
	}
	return func() { open.Close() }, nil
}
