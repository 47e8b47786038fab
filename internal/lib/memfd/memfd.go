// Package memfd creates sealed files in memory.
package memfd

import (
	"errors"
	"fmt"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// File returns a file with the content.
func File(name, content string) (*os.File, error) { return create(name, content, 0) }

// Executable returns a file with a program. It fails if the host has vm.memfd_noexec = 2.
func Executable(name, program string) (*os.File, error) {
	// A child that held the file open for writing between fork and exec would make executing it
	// fail.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	f, err := create(name, program, unix.MFD_EXEC)
	if errors.Is(err, unix.EINVAL) { // before Linux 6.3 every memfd is executable
		f, err = create(name, program, 0)
	}
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return os.Open(fmt.Sprintf("/proc/self/fd/%d", f.Fd()))
}

// Path returns a path that works for this process and its children, for as long as the file is open.
func Path(f *os.File) string { return fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), f.Fd()) }

func create(name, content string, flags int) (*os.File, error) {
	fd, err := unix.MemfdCreate(name, unix.MFD_CLOEXEC|unix.MFD_ALLOW_SEALING|flags)
	if err != nil {
		return nil, err
	}
	f := os.NewFile(uintptr(fd), name)
	if _, err = f.WriteString(content); err == nil {
		_, err = unix.FcntlInt(f.Fd(), unix.F_ADD_SEALS, unix.F_SEAL_SEAL|unix.F_SEAL_SHRINK|unix.F_SEAL_GROW|unix.F_SEAL_WRITE)
	}
	if err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}
