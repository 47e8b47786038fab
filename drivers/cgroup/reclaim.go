package cgroup

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"strconv"
	"syscall"
	"time"
)

const (
	// reclaimChunk is the amount that one request reclaims on v2, so that a stop takes effect soon.
	reclaimChunk = 16 << 20
	// reclaimPasses bounds the passes of Reclaim. Pages are freed only after they have been
	// written, so one pass is rarely enough.
	reclaimPasses = 5
	reclaimPause  = 100 * time.Millisecond
)

// Residency returns the bytes that the group has in memory, including page cache, and in swap.
func (g *Group) Residency() (resident, swapped uint64, err error) {
	file, v2 := g.file("memory", "memory.usage_in_bytes", "memory.current")
	if file == "" {
		return 0, 0, errors.New("the kernel has no memory controller")
	}
	if resident, err = readNumber(file); err != nil {
		return 0, 0, err
	}
	if v2 {
		swapped, _ = readNumber(parent(file) + "/memory.swap.current") // absent without swap accounting
		return resident, swapped, nil
	}
	stat, err := os.ReadFile(parent(file) + "/memory.stat")
	swapped, _ = strconv.ParseUint(lookupKey(string(stat), "total_swap"), 10, 64)
	return resident, swapped, err
}

// Reclaim moves the group's memory to swap and drops its page cache, until nothing more can be
// freed or stop is closed. It does not lower the group's limit, so it cannot cause an OOM kill.
func (g *Group) Reclaim(stop <-chan struct{}) error {
	file, v2 := g.file("memory", "memory.usage_in_bytes", "memory.current")
	if file == "" {
		return errors.New("the kernel has no memory controller")
	}
	pass := reclaimV1
	if v2 {
		pass = reclaimV2
	}
	before, err := readNumber(file)
	for i := 0; err == nil && i < reclaimPasses; i++ {
		if err = pass(parent(file), before, stop); err != nil {
			break
		}
		select {
		case <-stop:
			return nil
		case <-time.After(reclaimPause):
		}
		var after uint64
		if after, err = readNumber(file); i > 0 && after >= before-before/16 {
			break
		}
		before = after
	}
	if err != nil {
		return fmt.Errorf("reclaiming a cgroup's memory: %w", err)
	}
	return nil
}

// reclaimV2 asks the kernel to reclaim the given amount.
func reclaimV2(dir string, amount uint64, stop <-chan struct{}) error {
	if !exists(dir + "/memory.reclaim") {
		return reclaimByThrottle(dir, stop)
	}
	option := " swappiness=100" // overrides vm.swappiness = 0, from Linux 6.11
	for done := uint64(0); done < amount && !closed(stop); {
		switch err := writeUntil(dir+"/memory.reclaim", number(reclaimChunk)+option, stop); {
		case err == nil:
			done += reclaimChunk
		case errors.Is(err, syscall.EINVAL) && option != "":
			option = ""
		case errors.Is(err, syscall.EAGAIN): // less was left than requested
			return nil
		default:
			return err
		}
	}
	return nil
}

// reclaimByThrottle reclaims on a kernel before 5.19, which reclaims when memory.high is lowered.
// After a crash, Set restores the value.
func reclaimByThrottle(dir string, stop <-chan struct{}) error {
	err := writeUntil(dir+"/memory.high", "0", stop)
	return errors.Join(err, os.WriteFile(dir+"/memory.high", []byte("max"), 0))
}

// reclaimV1 empties the group, even if its swappiness is 0.
func reclaimV1(dir string, _ uint64, stop <-chan struct{}) error {
	swappiness, err := os.ReadFile(dir + "/memory.swappiness")
	if err == nil {
		err = os.WriteFile(dir+"/memory.swappiness", []byte("100"), 0)
	}
	if err != nil {
		return err
	}
	return errors.Join(writeUntil(dir+"/memory.force_empty", "0", stop), os.WriteFile(dir+"/memory.swappiness", swappiness, 0))
}

// writeUntil writes to a file whose write blocks until the kernel is done or a signal arrives. It
// interrupts the write when stop is closed.
func writeUntil(file, value string, stop <-chan struct{}) error {
	fd, err := syscall.Open(file, syscall.O_WRONLY|syscall.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer syscall.Close(fd)
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	thread, written := syscall.Gettid(), make(chan struct{})
	defer close(written)
	go func() {
		select {
		case <-written:
		case <-stop:
			_ = syscall.Tgkill(os.Getpid(), thread, syscall.SIGURG) // the Go runtime tolerates this signal
		}
	}()
	for !closed(stop) {
		if _, err = syscall.Write(fd, []byte(value)); !errors.Is(err, syscall.EINTR) {
			return err
		}
	}
	return nil
}

func closed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
