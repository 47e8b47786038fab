package accel

import (
	"encoding/binary"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Requests of the kernel's KVM API, <linux/kvm.h>.
const (
	getAPIVersion     = 0xae00
	createVM          = 0xae01
	getVCPUMmapSize   = 0xae04
	createVCPU        = 0xae41
	setUserMemory     = 0x4020ae46
	runVCPU           = 0xae80
	getStatsFD        = 0xaece
	apiVersion        = 12
	offsetExitReason  = 8 // in struct kvm_run
	guestMemory       = 2 << 20
	loopRounds        = 100_000
	emulatedStatistic = "insn_emulation"
)

// memoryRegion is struct kvm_userspace_memory_region.
type memoryRegion struct {
	slot, flags                uint32
	guest, size, userspaceAddr uint64
}

// vcpu is a VM with one vCPU and 2 MiB of memory.
type vcpu struct {
	kvm, vm, fd int
	memory      []byte
	run         []byte
}

// measure runs the test loop once and returns the measurement.
func measure() sample {
	// A vCPU belongs to the thread that first runs it.
	runtime.LockOSThread()
	v, err := newVCPU()
	if err != nil {
		return sample{Error: err.Error(), Busy: errors.Is(err, unix.EBUSY)}
	}
	if err := v.prepare(); err != nil {
		return sample{Error: err.Error()}
	}
	started := cpuTime()
	for {
		_, err := ioctl(v.fd, runVCPU, nil)
		if errors.Is(err, unix.EINTR) || errors.Is(err, unix.EAGAIN) {
			continue
		}
		if err != nil {
			return sample{Error: fmt.Sprintf("running the probe VM: %v", err)}
		}
		break
	}
	s := sample{Emulated: v.emulatedCount(), Took: cpuTime() - started}
	if reason := binary.NativeEndian.Uint32(v.run[offsetExitReason:]); reason != loopExit {
		s.Error = fmt.Sprintf("the probe VM exited with reason %d, expected %d", reason, loopExit)
	}
	return s
}

// cpuTime returns this thread's CPU time, including time in the guest.
func cpuTime() time.Duration {
	var ts unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &ts) // fails only for unknown clocks
	return time.Duration(ts.Nano())
}

func newVCPU() (*vcpu, error) {
	kvm, err := unix.Open("/dev/kvm", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("opening /dev/kvm: %w", err)
	}
	if n, err := ioctl(kvm, getAPIVersion, nil); err != nil {
		return nil, fmt.Errorf("reading the KVM API version: %w", err)
	} else if n != apiVersion {
		return nil, fmt.Errorf("unsupported KVM API version %d", n)
	}
	v := &vcpu{kvm: kvm}
	if v.vm, err = ioctl(kvm, createVM, nil); err != nil {
		return nil, fmt.Errorf("creating a VM: %w", err)
	}
	if v.memory, err = unix.Mmap(-1, 0, guestMemory, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED|unix.MAP_ANONYMOUS); err != nil {
		return nil, fmt.Errorf("allocating guest memory: %w", err)
	}
	region := memoryRegion{guest: guestBase, size: guestMemory, userspaceAddr: uint64(uintptr(unsafe.Pointer(&v.memory[0])))}
	if _, err = ioctl(v.vm, setUserMemory, unsafe.Pointer(&region)); err != nil {
		return nil, fmt.Errorf("registering guest memory: %w", err)
	}
	if v.fd, err = ioctl(v.vm, createVCPU, nil); err != nil {
		return nil, fmt.Errorf("creating a vCPU: %w", err)
	}
	size, err := ioctl(kvm, getVCPUMmapSize, nil)
	if err != nil {
		return nil, fmt.Errorf("querying the size of the vCPU state: %w", err)
	}
	if v.run, err = unix.Mmap(v.fd, 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED); err != nil {
		return nil, fmt.Errorf("mapping the vCPU state: %w", err)
	}
	return v, nil
}

// emulatedCount returns the number of instructions that KVM has emulated, or -1 if unknown. The
// statistics file has a header (flags, name length, count, offsets), then descriptors (16 bytes
// and the name), then values.
func (v *vcpu) emulatedCount() int64 {
	fd, err := ioctl(v.fd, getStatsFD, nil)
	if err != nil {
		return -1
	}
	stats := make([]byte, 256<<10)
	n, err := unix.Pread(fd, stats, 0)
	if err != nil || n < 24 {
		return -1
	}
	return findStatistic(stats[:n], emulatedStatistic)
}

func findStatistic(stats []byte, name string) int64 {
	word := func(at uint64) (uint64, bool) {
		if at+4 > uint64(len(stats)) {
			return 0, false
		}
		return uint64(binary.NativeEndian.Uint32(stats[at:])), true
	}
	length, _ := word(4)
	count, _ := word(8)
	descriptors, _ := word(16)
	values, ok := word(20)
	for i := uint64(0); ok && i < count; i++ {
		at := descriptors + i*(16+length)
		end := at + 16 + length
		if end > uint64(len(stats)) {
			break
		}
		found, _, _ := strings.Cut(string(stats[at+16:end]), "\x00")
		offset, _ := word(at + 8)
		if found == name && values+offset+8 <= uint64(len(stats)) {
			return int64(binary.NativeEndian.Uint64(stats[values+offset:]))
		}
	}
	return -1
}

// ioctl takes its argument as a pointer, which stays valid if the goroutine's stack moves.
func ioctl(fd int, request uintptr, argument unsafe.Pointer) (int, error) {
	n, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), request, uintptr(argument))
	if errno != 0 {
		return 0, errno
	}
	return int(n), nil
}
