package guest

import (
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"time"
)

// Program is a guest that consists of a boot sector, so it starts in milliseconds. It runs on
// q35 with a BIOS, performs these steps in order and then powers off.
type Program struct {
	// AwaitButton waits for the ACPI power button.
	AwaitButton bool
	// Delay is at most one hour.
	Delay time.Duration
	// Output is the number of "x" characters written to the serial port.
	Output uint32
}

// ProgramDisk returns a cached raw disk image that runs p. It is stored below the directory of
// g.Kernel.
func (g *Guest) ProgramDisk(p Program) (string, error) {
	dir := filepath.Join(g.dir, fmt.Sprintf("program-%t-%d-%d", p.AwaitButton, p.Delay, p.Output))
	return filepath.Join(dir, "disk.img"), buildOnce(dir, func(part string) error {
		image := make([]byte, 1<<20)
		copy(image, p.code())
		copy(image[sector-2:], "\x55\xaa")
		return os.WriteFile(filepath.Join(part, "disk.img"), image, 0o644)
	})
}

func (p Program) code() []byte {
	var code []byte
	if p.AwaitButton {
		code = append(code,
			0xba, 0x02, 0x06, // mov dx, 0x602 (PM1 enable)
			0xb8, 0x00, 0x01, // mov ax, 0x100 (power button)
			0xef,       // out dx, ax
			0xb2, 0x00, // mov dl, 0 (PM1 status)
			0xfb, 0xf4, // poll: sti; hlt
			0xed,             // in ax, dx
			0xf6, 0xc4, 0x01, // test ah, 1
			0x74, 0xf8, // jz poll
		)
	}
	if p.Delay > 0 {
		const tick = 55 * time.Millisecond
		code = binary.LittleEndian.AppendUint16(append(code, 0xb9), uint16(p.Delay/tick+2)) // mov cx, ticks
		code = append(code, 0xfb, 0xf4, 0xe2, 0xfc)                                         // wait: sti; hlt; loop wait
	}
	if p.Output > 0 {
		code = binary.LittleEndian.AppendUint32(append(code, 0x66, 0xb9), p.Output) // mov ecx, count
		code = append(code,
			0xba, 0xfd, 0x03, // next: mov dx, 0x3fd (line status)
			0xec,       // in al, dx
			0xa8, 0x20, // test al, 0x20 (ready to send)
			0x74, 0xf8, // jz next
			0xb2, 0xf8, // mov dl, 0xf8 (data)
			0xb0, 'x', // mov al, 'x'
			0xee,       // out dx, al
			0x66, 0x49, // dec ecx
			0x75, 0xef, // jnz next
			0xb2, 0xfd, // mov dl, 0xfd
			0xec, 0xa8, 0x40, 0x74, 0xfb, // drain: in al, dx; test al, 0x40 (all sent); jz drain
		)
	}
	return append(code,
		0xba, 0x04, 0x06, // mov dx, 0x604 (PM1 control)
		0xb8, 0x00, 0x20, // mov ax, 0x2000 (S5)
		0xef,             // out dx, ax
		0xf4, 0xeb, 0xfd, // halt: hlt; jmp halt
	)
}
