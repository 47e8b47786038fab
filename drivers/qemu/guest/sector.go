package guest

import (
	"fmt"
	"os"
)

// Sector writes a 1 MiB raw disk with only a boot sector, which prints text to the serial port
// and, if off is set, powers a q35 VM off. It is useful for testing the boot path, because it
// starts instantly and needs no packages.
func Sector(path, text string, off bool) error {
	end := []byte{0xf4, 0xeb, 0xfd} // again: hlt; jmp again
	if off {
		end = append([]byte{
			0xba, 0x04, 0x06, // mov dx, 0x604 (q35's PM1a control)
			0xb8, 0x00, 0x20, // mov ax, 0x2000 (sleep, S5)
			0xef, // out dx, ax
		}, end...)
	}
	code := []byte{
		0x31, 0xc0, // xor ax, ax
		0x8e, 0xd8, // mov ds, ax
		0xbe, 0, 0, // mov si, text
		0xba, 0xf8, 0x03, // mov dx, 0x3f8
		0xac,       // next: lodsb
		0x84, 0xc0, // test al, al
		0x74, 0x03, // jz end
		0xee,       // out dx, al
		0xeb, 0xf8, // jmp next
	}
	code = append(code, end...)
	at := 0x7c00 + len(code)
	code[5], code[6] = byte(at), byte(at>>8)
	code = append(append(code, text...), "\r\n\x00"...)
	const maxCodeBytes = sector - 2 - 64 // the partition table stays empty
	if len(code) > maxCodeBytes {
		return fmt.Errorf("the text is %d bytes too long for a sector", len(code)-maxCodeBytes)
	}
	image := make([]byte, 1<<20)
	copy(image, code)
	copy(image[sector-2:], "\x55\xaa")
	return os.WriteFile(path, image, 0o644)
}

// Counter writes a 1 MiB raw disk with only a boot sector, which keeps a number of five digits in the disk's second
// sector. It prints the stored number to the serial port, and then each second stores the next and prints that.
func Counter(path string) error {
	image := make([]byte, 1<<20)
	copy(image, []byte{
		0x31, 0xc0, 0x8e, 0xd8, 0x8e, 0xc0, // xor ax, ax; mov ds, ax; mov es, ax
		0xb4, 0x02, // mov ah, 2 (read)
		0xb0, 0x01, 0xbb, 0x00, 0x7e, // transfer: mov al, 1; mov bx, 0x7e00
		0xb9, 0x02, 0x00, 0xba, 0x80, 0x00, // mov cx, 2; mov dx, 0x80 (the first disk's second sector)
		0xcd, 0x13, 0x72, 0x09, // int 0x13; jc sleep
		0x89, 0xde, 0xb1, 0x06, // mov si, bx; mov cl, 6
		0xba, 0xf8, 0x03, 0xf3, 0x6e, // mov dx, 0x3f8; rep outsb
		0xb9, 0x12, 0x00, // sleep: mov cx, 18 (ticks)
		0xfb, 0xf4, 0xe2, 0xfc, // wait: sti; hlt; loop wait
		0xbe, 0x05, 0x7e, // mov si, 0x7e05
		0x4e, 0xfe, 0x04, // carry: dec si; inc byte [si]
		0x80, 0x3c, '9', 0x76, 0x05, // cmp byte [si], '9'; jbe store
		0xc6, 0x04, '0', 0xeb, 0xf3, // mov byte [si], '0'; jmp carry
		0xb4, 0x03, 0xeb, 0xcd, // store: mov ah, 3 (write); jmp transfer
	})
	copy(image[sector-2:], "\x55\xaa00000\n")
	return os.WriteFile(path, image, 0o644)
}
