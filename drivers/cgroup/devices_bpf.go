package cgroup

import (
	"fmt"
	"os"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"
)

// instruction is struct bpf_insn on a little-endian host. The filter is assembled here because the
// exec shim links this package, and an eBPF library would enlarge every shim.
type instruction struct {
	code      uint8
	registers uint8 // source<<4 | destination
	offset    int16
	immediate uint32
}

// deviceFilter returns a program for struct bpf_cgroup_dev_ctx, whose three words are
// access<<16 | type, major and minor. It returns 1 to allow.
func deviceFilter(majors []uint32, allow []Device) []instruction {
	const (
		context, access, major, minor = 1, 2, 3, 4 // registers

		load      = unix.BPF_LDX | unix.BPF_MEM | unix.BPF_W
		skipIfNot = unix.BPF_JMP | unix.BPF_JNE
		skipIfAny = unix.BPF_JMP | unix.BPF_JSET
	)
	program := []instruction{{load, context<<4 | access, 0, 0}, {load, context<<4 | major, 4, 0}, {load, context<<4 | minor, 8, 0}}
	// rule appends instructions that return verdict, unless one of the jumps skips them.
	rule := func(verdict uint32, jumps ...instruction) {
		for i, jump := range jumps {
			jump.offset = int16(len(jumps) - i + 1)
			program = append(program, jump)
		}
		program = append(program, instruction{code: unix.BPF_ALU64 | unix.BPF_MOV, immediate: verdict}, instruction{code: unix.BPF_JMP | unix.BPF_EXIT})
	}
	for _, d := range allow {
		var forbidden uint32
		for bit, permission := range "mrw" { // the order of BPF_DEVCG_ACC_*
			if !strings.ContainsRune(d.Permissions, permission) {
				forbidden |= 1 << (16 + bit)
			}
		}
		rule(1, instruction{skipIfNot, major, 0, d.Major}, instruction{skipIfNot, minor, 0, d.Minor}, instruction{skipIfAny, access, 0, forbidden})
	}
	for _, m := range majors {
		rule(0, instruction{skipIfNot, major, 0, m}, instruction{skipIfAny, access, 0, unix.BPF_DEVCG_DEV_BLOCK})
	}
	rule(1)
	return program
}

// attachDeviceFilter attaches a program to a v2 group. The kernel frees it with the group.
func attachDeviceFilter(dir string, program []instruction) error {
	group, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer group.Close()
	load := struct {
		kind, count  uint32
		instructions *instruction
		license      *byte
	}{unix.BPF_PROG_TYPE_CGROUP_DEVICE, uint32(len(program)), &program[0], new(byte)}
	fd, errno := uintptr(0), unix.EAGAIN
	for errno == unix.EAGAIN { // a signal interrupted the verifier
		fd, _, errno = unix.Syscall(unix.SYS_BPF, unix.BPF_PROG_LOAD, uintptr(unsafe.Pointer(&load)), unsafe.Sizeof(load))
	}
	if errno != 0 {
		return fmt.Errorf("loading the device filter: %w", errno)
	}
	defer unix.Close(int(fd))
	attach := [4]uint32{uint32(group.Fd()), uint32(fd), unix.BPF_CGROUP_DEVICE, unix.BPF_F_ALLOW_MULTI}
	if _, _, errno := unix.Syscall(unix.SYS_BPF, unix.BPF_PROG_ATTACH, uintptr(unsafe.Pointer(&attach)), unsafe.Sizeof(attach)); errno != 0 {
		return fmt.Errorf("attaching the device filter: %w", errno)
	}
	return nil
}
