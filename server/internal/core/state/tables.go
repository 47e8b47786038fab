package state

import (
	"iter"
	"slices"

	"github.com/berthd/berth/internal/lib/ordered"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// tables holds every table and index. Copies are copy-on-write.
type tables struct {
	revision     uint64
	clusterID    string
	restores     []uint64
	lastSlurmID  uint64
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

// Revision returns the revision of the last change.
func (t *tables) Revision() uint64 { return t.revision }

// Restores returns the revision of each snapshot that was restored in the history of this state, oldest first. The
// caller must not modify the result.
func (t *tables) Restores() []uint64 { return t.restores }

// RecordRestore adds the state's own revision to Restores.
func (tx *Tx) RecordRestore() {
	tx.tables.restores = append(slices.Clip(tx.tables.restores), tx.Revision())
}

// ClusterID returns the cluster's permanent ID. It is empty until the first election.
func (t *tables) ClusterID() string { return t.clusterID }

// from iterates in order from pivot, for as long as within returns true.
func from[T any](tree ordered.Table[T], pivot T, within func(T) bool) iter.Seq[T] {
	return func(yield func(T) bool) {
		tree.Ascend(pivot)(func(item T) bool {
			return (within == nil || within(item)) && yield(item)
		})
	}
}
