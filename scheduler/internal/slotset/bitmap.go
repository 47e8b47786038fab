// Package slotset provides sets and counters that are keyed by slot, a node's index in the fleet.
package slotset

// Bitmap is a set of slots. The zero value is empty.
type Bitmap []uint64

// Has reports whether the set contains slot i.
func (b Bitmap) Has(i int32) bool { return int(i)>>6 < len(b) && b[i>>6]&(1<<(i&63)) != 0 }

// Set adds or removes slot i.
func (b *Bitmap) Set(i int32, on bool) {
	for int(i)>>6 >= len(*b) {
		*b = append(*b, 0)
	}
	var bit uint64
	if on {
		bit = 1
	}
	word := &(*b)[i>>6]
	*word = *word&^(1<<(i&63)) | bit<<(i&63)
}
