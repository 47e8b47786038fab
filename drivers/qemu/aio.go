package qemu

import (
	"os"
	"strconv"
	"strings"
)

// aioReserve is the number of the kernel's asynchronous I/O events that must be free for a VM to use them. Each of
// QEMU's event loops takes up to 1024, and several VMs may be starting.
const aioReserve = 16 << 10

// hasNativeAIO reports whether fs.aio-max-nr allows another VM to use the kernel's asynchronous I/O. QEMU would
// otherwise fail to open its disks.
func hasNativeAIO() bool {
	read := func(name string) int64 {
		text, _ := os.ReadFile("/proc/sys/fs/" + name) // absent if the kernel lacks the feature
		n, _ := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64)
		return n
	}
	return read("aio-max-nr")-read("aio-nr") >= aioReserve
}
