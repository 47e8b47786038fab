package accel

import (
	"encoding/binary"
	"fmt"
	"unsafe"
)

const (
	vcpuInit        = 0x4020aeae
	preferredTarget = 0x8020aeaf
	setOneReg       = 0x4010aeac
	// programCounter is the KVM register ID of the PC.
	programCounter = 0x6030000000100040
	// loopExit is KVM_EXIT_MMIO: the program exits by writing to an unmapped address.
	loopExit  = 6
	guestBase = 1 << 30
)

// prepare loads the loop and sets the vCPU to start there with the MMU off.
func (v *vcpu) prepare() error {
	program := []uint32{
		0x52800000 | loopRounds&0xffff<<5, // movz w0, rounds
		0x72a00000 | loopRounds>>16<<5,    // movk w0, rounds >> 16, lsl 16
		0x71000400,                        // subs w0, w0, 1
		0x54ffffe1,                        // b.ne to the line above
		0xd2800001,                        // mov x1, 0
		0xb9000020,                        // str w0, [x1]
	}
	for i, word := range program {
		binary.LittleEndian.PutUint32(v.memory[4*i:], word)
	}
	var target [8]uint32 // struct kvm_vcpu_init
	if _, err := ioctl(v.vm, preferredTarget, unsafe.Pointer(&target)); err != nil {
		return fmt.Errorf("querying the vCPU target: %w", err)
	}
	if _, err := ioctl(v.fd, vcpuInit, unsafe.Pointer(&target)); err != nil {
		return fmt.Errorf("setting up a vCPU: %w", err)
	}
	at := uint64(guestBase)
	reg := struct{ id, addr uint64 }{programCounter, uint64(uintptr(unsafe.Pointer(&at)))}
	if _, err := ioctl(v.fd, setOneReg, unsafe.Pointer(&reg)); err != nil {
		return fmt.Errorf("setting up a vCPU: %w", err)
	}
	return nil
}
