package state

import (
	"iter"

	"github.com/tidwall/btree"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// tables is every table and index. A copy shares everything with the original until
// either of them changes it.
type tables struct {
	revision     uint64
	clusterID    string
	featureLevel uint32 // 0 at the base level

	indexes []any // see index
	allocs  allocTable
	config  *berthv1.SchedulerConfig

	revised *revisions // shared by all copies; see Revised
}

func newTables() tables {
	t := tables{allocs: newAllocTable(), config: &berthv1.SchedulerConfig{}, revised: newRevisions()}
	for _, ops := range declaredIndexes {
		t.indexes = append(t.indexes, ops.create())
	}
	return t
}

func (t *tables) copy() tables {
	c := *t
	c.allocs = t.allocs.copy()
	c.indexes = make([]any, len(t.indexes))
	for i, ops := range declaredIndexes {
		c.indexes[i] = ops.copy(t.indexes[i])
	}
	return c
}

// Revision is the revision of the last change in it.
func (t *tables) Revision() uint64 { return t.revision }

// ClusterID identifies the cluster for life; empty before its first leader.
func (t *tables) ClusterID() string { return t.clusterID }

// newTree makes a tree without locks of its own: the Store's lock guards the live one,
// and copies are only read.
func newTree[T any](compare func(a, b T) int) *btree.BTreeG[T] {
	return btree.NewBTreeGOptions(func(a, b T) bool { return compare(a, b) < 0 }, btree.Options{NoLocks: true})
}

// get finds the item equal to key.
func get[T any](tree *btree.BTreeG[T], key T) T {
	item, _ := tree.Get(key)
	return item
}

// from iterates in order, starting at the first item not below pivot, while within.
func from[T any](tree *btree.BTreeG[T], pivot T, within func(T) bool) iter.Seq[T] {
	return func(yield func(T) bool) {
		tree.Ascend(pivot, func(item T) bool {
			return (within == nil || within(item)) && yield(item)
		})
	}
}
