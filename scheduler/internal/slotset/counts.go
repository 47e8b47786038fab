package slotset

import "iter"

// Counts maps slots to non-negative counts. It is a hash table with linear probing, so a lookup
// touches one cache line, whereas a Go map touches two or three. The zero value is empty.
type Counts struct {
	table []count // length is a power of two; at most 3/4 full
	used  int
	Total int // sum of all counts; read-only
	// present marks the slots with a count. It is far smaller than a large table, so it speeds up
	// lookups. It is built on the first lookup in such a table, and most batch jobs never need it.
	present Bitmap
	touched int32 // keeps the compiler from removing the read in Touch
}

// bitmapThreshold is the minimum number of counted slots at which lookups use the bitmap.
const bitmapThreshold = 256

// count is a table entry. It is vacant if n is 0.
type count struct{ slot, n int32 }

// At returns the count of a slot.
func (c *Counts) At(slot int32) int32 {
	if c.used == 0 || c.used >= bitmapThreshold && !c.bitmap().Has(slot) {
		return 0
	}
	return c.table[c.find(slot)].n
}

// Is reports whether a slot's count is n.
func (c *Counts) Is(slot, n int32) bool {
	if n == 0 && c.used >= bitmapThreshold {
		return !c.bitmap().Has(slot)
	}
	return c.At(slot) == n
}

func (c *Counts) bitmap() Bitmap {
	if c.present == nil {
		c.makeBitmap()
	}
	return c.present
}

func (c *Counts) makeBitmap() {
	for slot := range c.All() {
		c.present.Set(slot, true)
	}
}

// Len returns the number of slots with a count.
func (c *Counts) Len() int { return c.used }

// Touch prefetches the table entry that Add will read for a slot, so that the cache miss overlaps
// with the caller's other cache misses.
func (c *Counts) Touch(slot int32) {
	if c.used > 0 {
		c.touched = c.table[c.home(slot)].n
	}
}

// home returns the position at which probing for a slot starts.
func (c *Counts) home(slot int32) int {
	return int(uint64(slot)*0x9E3779B97F4A7C15>>32) & (len(c.table) - 1)
}

// find returns the table position of a slot, or the vacant position where the slot would be
// inserted.
func (c *Counts) find(slot int32) int {
	i := c.home(slot)
	for c.table[i].n != 0 && c.table[i].slot != slot {
		i = (i + 1) & (len(c.table) - 1)
	}
	return i
}

// Add adds delta to a slot's count and returns the previous count. The count never falls below 0.
func (c *Counts) Add(slot, delta int32) (previous int32) {
	if 4*(c.used+1) > 3*len(c.table) {
		c.grow()
	}
	i := c.find(slot)
	e := &c.table[i]
	previous = e.n
	c.Total += int(max(previous+delta, 0) - previous)
	switch updated := previous + delta; {
	case updated > 0 && previous == 0:
		*e = count{slot, updated}
		if c.used++; c.present != nil {
			c.present.Set(slot, true)
		}
	case updated > 0:
		e.n = updated
	case previous > 0:
		c.remove(i)
	}
	return previous
}

// Drop sets a slot's count to 0.
func (c *Counts) Drop(slot int32) {
	if c.used > 0 {
		c.Add(slot, -c.table[c.find(slot)].n)
	}
}

// remove deletes an entry, and shifts back the later entries of its probe sequence.
func (c *Counts) remove(i int) {
	mask := len(c.table) - 1
	if c.used--; c.present != nil {
		c.present.Set(c.table[i].slot, false)
	}
	for k := (i + 1) & mask; c.table[k].n != 0; k = (k + 1) & mask {
		if home := c.home(c.table[k].slot); (k-home)&mask >= (k-i)&mask {
			c.table[i] = c.table[k]
			i = k
		}
	}
	c.table[i].n = 0
}

func (c *Counts) grow() {
	old := c.table
	c.table = make([]count, max(8, 2*len(old)))
	for _, e := range old {
		if e.n != 0 {
			c.table[c.find(e.slot)] = e
		}
	}
}

// All yields the slots with a count, in a deterministic order.
func (c *Counts) All() iter.Seq2[int32, int32] {
	return func(yield func(slot, n int32) bool) {
		for _, e := range c.table {
			if e.n != 0 && !yield(e.slot, e.n) {
				return
			}
		}
	}
}
