// Package ordered provides sorted, copy-on-write tables, for the servers' state and controllers.
//
// It hides the B-tree behind an interface. The Go compiler instantiates every method of a generic type
// in each package that can reach the type, even through an unexported field. For the B-tree, that takes
// several seconds for each package that imports the state.
package ordered

import (
	"iter"

	"github.com/tidwall/btree/v2"
)

// Table is a sorted set of items. Items that compare as equal have the same key. A Table is not safe for concurrent writes.
type Table[T any] interface {
	// Get returns the item with the same key, or the zero value.
	Get(key T) T
	// Lookup returns the item with the same key, and reports whether it exists.
	Lookup(key T) (T, bool)
	// Set stores an item, and returns the one that it replaced.
	Set(item T) (T, bool)
	// Delete removes and returns the item with the same key.
	Delete(key T) (T, bool)
	Len() int
	All() iter.Seq[T]
	// Ascend iterates over the items from pivot upwards, and Descend downwards. Both include pivot's key.
	Ascend(pivot T) iter.Seq[T]
	Descend(pivot T) iter.Seq[T]
	// Clone returns a copy in constant time.
	Clone() Table[T]
}

// NewInline returns an empty table that stores its items in the tree's nodes, which saves memory and cache
// misses. Each item type adds megabytes of object code, so use it only for large tables.
//
//go:noinline
func NewInline[T any](compare func(a, b T) int) Table[T] {
	return inline[T]{btree.NewTableOptions(btree.TableOptions[T]{Compare: compare})}
}

type inline[T any] struct{ *btree.Table[T] }

func (t inline[T]) Clone() Table[T] { return inline[T]{t.Table.Clone()} }

// New returns an empty table that is sorted by compare. All item types share one instantiation of the B-tree.
func New[T any](compare func(a, b T) int) Table[T] {
	return boxed[T]{newBoxes(func(a, b any) int { return compare(a.(T), b.(T)) })}
}

//go:noinline
func newBoxes(compare func(a, b any) int) Table[any] { return NewInline(compare) }

type boxed[T any] struct{ boxes Table[any] }

func (t boxed[T]) Get(key T) T {
	item, _ := t.Lookup(key)
	return item
}

func (t boxed[T]) Lookup(key T) (T, bool)      { return unbox[T](t.boxes.Lookup(key)) }
func (t boxed[T]) Set(item T) (T, bool)        { return unbox[T](t.boxes.Set(item)) }
func (t boxed[T]) Delete(key T) (T, bool)      { return unbox[T](t.boxes.Delete(key)) }
func (t boxed[T]) Len() int                    { return t.boxes.Len() }
func (t boxed[T]) All() iter.Seq[T]            { return unboxAll[T](t.boxes.All()) }
func (t boxed[T]) Ascend(pivot T) iter.Seq[T]  { return unboxAll[T](t.boxes.Ascend(pivot)) }
func (t boxed[T]) Descend(pivot T) iter.Seq[T] { return unboxAll[T](t.boxes.Descend(pivot)) }
func (t boxed[T]) Clone() Table[T]             { return boxed[T]{t.boxes.Clone()} }

func unbox[T any](box any, found bool) (T, bool) {
	item, _ := box.(T) // the zero value if nothing was found
	return item, found
}

func unboxAll[T any](boxes iter.Seq[any]) iter.Seq[T] {
	return func(yield func(T) bool) {
		boxes(func(box any) bool { return yield(box.(T)) })
	}
}
