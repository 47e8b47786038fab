//go:build !amd64 && !arm64

package topology

import "unsafe"

func prefetch(unsafe.Pointer, uintptr) {}
