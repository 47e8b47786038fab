package queue

import (
	"cmp"
	"slices"
)

// list is a slice sorted by sequence number that is cheap to change at both ends. New jobs join at
// the back, and jobs near the front are removed and reinserted with every evaluation.
type list[T comparable] struct {
	// items is a suffix of buf. The unused prefix is space for insertions.
	buf, items []T
}

// search returns the index of the first item whose sequence number is at least n.
func (l *list[T]) search(n uint64, seq func(T) uint64) int {
	i, _ := slices.BinarySearchFunc(l.items, n, func(item T, n uint64) int { return cmp.Compare(seq(item), n) })
	return i
}

// insert adds an item after those with the same sequence number.
func (l *list[T]) insert(item T, seq func(T) uint64) {
	i, unused := l.search(seq(item)+1, seq), len(l.buf)-len(l.items)
	switch {
	case unused > 0 && i <= len(l.items)/2:
		l.items = l.buf[unused-1:]
		copy(l.items, l.items[1:i+1])
		l.items[i] = item
	case len(l.buf) < cap(l.buf):
		l.buf = slices.Insert(l.buf, unused+i, item)
		l.items = l.buf[unused:]
	default: // growing drops the unused prefix
		l.items = slices.Insert(l.items, i, item)
		l.buf = l.items
	}
}

// remove deletes an item, which must be in the list.
func (l *list[T]) remove(item T, seq func(T) uint64) {
	i, unused := l.search(seq(item), seq), len(l.buf)-len(l.items)
	if i += slices.Index(l.items[i:], item); i > len(l.items)/2 {
		l.buf = slices.Delete(l.buf, unused+i, unused+i+1)
		l.items = l.buf[unused:]
		return
	}
	copy(l.items[1:], l.items[:i])
	clear(l.items[:1])
	l.items = l.items[1:]
}
