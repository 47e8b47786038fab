package streamio

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// GrowPipe lets a pipe hold size bytes, so that its processes wait for each other less often. It ignores other
// streams, and errors, because a smaller pipe is only slower.
func GrowPipe(stream any, size int) {
	file, ok := stream.(syscall.Conn)
	if !ok {
		return
	}
	raw, err := file.SyscallConn()
	if err != nil {
		return
	}
	_ = raw.Control(func(fd uintptr) {
		if current, err := unix.FcntlInt(fd, unix.F_GETPIPE_SZ, 0); err == nil && current < size {
			_, _ = unix.FcntlInt(fd, unix.F_SETPIPE_SZ, size)
		}
	})
}
