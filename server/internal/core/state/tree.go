package state

import (
	"cmp"
	"encoding/binary"
	"iter"

	"github.com/berthd/berth/internal/lib/ordered"
)

// tree is an ordered index by group and ID, or by ID alone. Each entry stores the prefix of its
// key as integers, so searches rarely dereference items, which are scattered in memory.
type tree[T any] struct {
	entries ordered.Table[entry[T]]
	group   func(T) (string, string) // returns the group; nil if ungrouped
	id      func(T) string
}

// entry is an item and the prefix of its key. Groups need no order, so a hash represents them.
type entry[T any] struct {
	group, head, next uint64 // hash of the group, and bytes 0-7 and 8-15 of the ID
	item              T
}

func newIDTree[T any](id func(T) string, group func(T) (string, string)) *tree[T] {
	t := &tree[T]{group: group, id: id}
	t.entries = ordered.NewInline(t.compare)
	return t
}

// compare orders by group and ID, comparing the items only if the prefixes are equal.
func (t *tree[T]) compare(a, b entry[T]) int {
	switch {
	case a.group != b.group:
		return cmp.Compare(a.group, b.group)
	case a.head != b.head:
		return cmp.Compare(a.head, b.head)
	case a.next != b.next:
		return cmp.Compare(a.next, b.next)
	}
	if t.group != nil {
		a1, a2 := t.group(a.item)
		b1, b2 := t.group(b.item)
		if c := cmp.Or(cmp.Compare(a1, b1), cmp.Compare(a2, b2)); c != 0 {
			return c
		}
	}
	return cmp.Compare(t.id(a.item), t.id(b.item))
}

// entry returns an item's entry.
func (t *tree[T]) entry(item T) entry[T] {
	e := entry[T]{item: item}
	if t.group != nil {
		e.group = hashGroup(t.group(item))
	}
	e.head, e.next = headOf(t.id(item))
	return e
}

// headOf returns the first 16 bytes of an ID as two integers with the same ordering.
func headOf(id string) (head, next uint64) {
	if len(id) >= 16 {
		return binary.BigEndian.Uint64([]byte(id[:8])), binary.BigEndian.Uint64([]byte(id[8:16]))
	}
	var b [16]byte
	copy(b[:], id)
	return binary.BigEndian.Uint64(b[:8]), binary.BigEndian.Uint64(b[8:])
}

// hashGroup is FNV-1a over both parts.
func hashGroup(a, b string) uint64 {
	const prime = 1099511628211
	h := uint64(14695981039346656037)
	for i := range len(a) {
		h = (h ^ uint64(a[i])) * prime
	}
	h = (h ^ 0xff) * prime
	for i := range len(b) {
		h = (h ^ uint64(b[i])) * prime
	}
	return h
}

// get returns the stored item with the same key.
func (t *tree[T]) get(key T) T {
	return t.entries.Get(t.entry(key)).item
}

// set stores an item and returns the one that it replaced.
func (t *tree[T]) set(item T) (T, bool) {
	e, replaced := t.entries.Set(t.entry(item))
	return e.item, replaced
}

// remove removes and returns the item with the same key.
func (t *tree[T]) remove(key T) (T, bool) {
	e, ok := t.entries.Delete(t.entry(key))
	return e.item, ok
}

func (t *tree[T]) len() int { return t.entries.Len() }

// copy returns a copy-on-write copy.
func (t *tree[T]) copy() *tree[T] {
	return &tree[T]{entries: t.entries.Clone(), group: t.group, id: t.id}
}

// from iterates by ID over pivot's group, or over all items if there are no groups, starting at
// pivot's ID.
func (t *tree[T]) from(pivot T) iter.Seq[T] {
	return func(yield func(T) bool) {
		first := t.entry(pivot)
		t.entries.Ascend(first)(func(e entry[T]) bool {
			return e.group == first.group && (!t.sameGroup(e.item, pivot) || yield(e.item))
		})
	}
}

// sameGroup reports whether two items are in the same group, which equal hashes do not guarantee.
func (t *tree[T]) sameGroup(a, b T) bool {
	if t.group == nil {
		return true
	}
	a1, a2 := t.group(a)
	b1, b2 := t.group(b)
	return a1 == b1 && a2 == b2
}
