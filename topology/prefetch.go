package topology

import "unsafe"

// cacheLine is how many bytes a processor fetches at a time.
const cacheLine = 64

// Prefetch has the processor fetch a value into its cache and goes on at once, where a read would
// wait. It is a hint without any other effect; p may be nil.
func Prefetch[T any](p *T) {
	prefetch(unsafe.Pointer(p), (unsafe.Sizeof(*p)+cacheLine-1)/cacheLine)
}

// Prefetch is the function of that name for a usage and what a Slab has put behind it.
func (u *Usage) Prefetch() { prefetch(unsafe.Pointer(u), unsafe.Sizeof(fourCell{})/cacheLine) }
