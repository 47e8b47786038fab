//go:build amd64 || arm64

package topology

import "unsafe"

// prefetch asks for lines of memory from p on, at least one. It never faults, whatever is there.
//
//go:noescape
func prefetch(p unsafe.Pointer, lines uintptr)
