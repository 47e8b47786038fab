package disk

import (
	"encoding/binary"
	"errors"
	"fmt"
	"runtime"
	"time"
	"unsafe"
)

// From linux/nvme_ioctl.h and the NVMe base specification.
const (
	nvmeIoctlID    = 0x4e40
	nvmeIoctlAdmin = 0xc0484e41
	nvmeIdentify   = 0x06
	nvmeFormat     = 0x80

	identifyNamespace  = 0
	identifyController = 1
	identifyActiveList = 2

	formatTimeout = 6 * time.Hour
)

// nvmeCommand is struct nvme_passthru_cmd.
type nvmeCommand struct {
	opcode     uint8
	_          [3]byte
	namespace  uint32
	_          [16]byte
	address    uint64
	_          uint32
	dataLength uint32
	dword10    uint32
	_          [5]uint32
	timeoutMS  uint32
	_          uint32
}

func (d *Device) nvmeAdmin(c *nvmeCommand) error {
	status, err := d.ioctl(nvmeIoctlAdmin, unsafe.Pointer(c))
	if err == nil && status != 0 {
		return fmt.Errorf("NVMe command %#x failed with status %#x", c.opcode, status)
	}
	return err
}

func (d *Device) identify(namespace, structure uint32) (*[4096]byte, error) {
	data := new([4096]byte)
	var pinner runtime.Pinner
	pinner.Pin(data)
	defer pinner.Unpin()
	return data, d.nvmeAdmin(&nvmeCommand{
		opcode: nvmeIdentify, namespace: namespace, dword10: structure,
		address: uint64(uintptr(unsafe.Pointer(data))), dataLength: uint32(len(data)),
	})
}

// formatNVMe erases a namespace and keeps its block format. It returns errors.ErrUnsupported for
// other disks, and if the command would also erase other namespaces.
func (d *Device) formatNVMe() (string, error) {
	id, err := d.ioctl(nvmeIoctlID, nil)
	if err != nil {
		return "", errors.ErrUnsupported
	}
	controller, err := d.identify(0, identifyController)
	if err != nil {
		return "", err
	}
	canFormat, affectsAll, crypto := controller[256]&2 != 0, controller[524]&3 != 0, controller[524]&4 != 0
	if !canFormat {
		return "", errors.ErrUnsupported
	}
	if affectsAll {
		if list, err := d.identify(0, identifyActiveList); err != nil || binary.LittleEndian.Uint32(list[4:]) != 0 {
			return "", errors.ErrUnsupported
		}
	}
	namespace, err := d.identify(uint32(id), identifyNamespace)
	if err != nil {
		return "", err
	}
	summary, erase := "erased with NVMe Format (user data erase)", uint32(1)
	if crypto {
		summary, erase = "erased with NVMe Format (cryptographic erase)", 2
	}
	format, protection := uint32(namespace[26]), uint32(namespace[29])
	return summary, d.nvmeAdmin(&nvmeCommand{
		opcode: nvmeFormat, namespace: uint32(id), timeoutMS: uint32(formatTimeout.Milliseconds()),
		dword10: format&0x1f | protection&0xf<<5 | erase<<9 | format>>5&3<<12,
	})
}
