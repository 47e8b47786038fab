package state

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

var errCorruptBlock = errors.New("corrupt allocation block")

// blockReader reads primitives and keeps the first error.
type blockReader struct {
	b      []byte
	failed bool
}

func (r *blockReader) uint() uint64 {
	v, n := binary.Uvarint(r.b)
	return r.advance(v, n)
}

func (r *blockReader) int() int64 {
	v, n := binary.Varint(r.b)
	return int64(r.advance(uint64(v), n))
}

func (r *blockReader) advance(v uint64, n int) uint64 {
	if n <= 0 {
		r.b, r.failed = nil, true
		return 0
	}
	r.b = r.b[n:]
	return v
}

func (r *blockReader) take(n uint64) []byte {
	if n > uint64(len(r.b)) {
		r.b, r.failed = nil, true
		return nil
	}
	v := r.b[:n]
	r.b = r.b[n:]
	return v
}

func (r *blockReader) string() string { return string(r.take(r.uint())) }

// pairs reads a table of string pairs: the ID and name of each node, or the encoding of each grant
// and an empty string.
func (r *blockReader) pairs() (out [][2]string) {
	for n := r.uint(); n > 0 && !r.failed; n-- {
		out = append(out, [2]string{r.string(), r.string()})
	}
	return out
}

// loadState is shared by the blocks of a snapshot while it is read.
type loadState struct {
	nodes     []*allocNode // by number
	grants    map[string]*berthv1.Assignment
	unindexed bool // some rows are not yet in the ID indexes
	// cohorts holds all cohorts of a format 1 snapshot, in which they are interleaved.
	cohorts map[cohortKey]*cohort
}

func newLoadState() *loadState {
	return &loadState{grants: map[string]*berthv1.Assignment{}, cohorts: map[cohortKey]*cohort{}}
}

// loadAllocs loads a block of allocations from a snapshot.
func (tx *Tx) loadAllocs(block []byte) error {
	err := tx.allocs.load(block, tx.revision)
	tx.markAllocsRevised()
	return err
}

func (t *allocTable) load(block []byte, revision uint64) error {
	r := &blockReader{b: block}
	v := r.take(1)
	if r.failed || v[0] == 0 || v[0] > blockVersion {
		return fmt.Errorf("%w, or a newer server wrote it", errCorruptBlock)
	}
	for len(r.b) > 0 {
		if err := t.loadCohort(r, v[0], revision); err != nil {
			return err
		}
	}
	return nil
}

func (t *allocTable) loadCohort(r *blockReader, format uint8, revision uint64) error {
	l := t.w.loading
	namespace, name := r.string(), r.string()
	c := &cohort{group: r.string(), evalID: r.string(), version: uint32(r.uint()), createRevision: r.uint(), createNano: r.int()}
	grants := r.pairs()
	if format == 1 {
		l.nodes = l.nodes[:0]
		for _, n := range r.pairs() {
			l.nodes = append(l.nodes, t.loadNode(n[0], n[1], revision))
		}
	}
	n := r.uint()
	if r.failed || n == 0 || len(grants) >= noGrant || uint64(len(r.b)) < n*16 {
		return errCorruptBlock
	}
	c.job, c.createTime = t.job(namespace, name), timestampOf(c.createNano)
	if err := l.decodeGrants(c, grants); err != nil {
		return err
	}
	t.register(c)
	c.job.revised.Store(revision)
	index := uint32(0)
	for ; n > 0; n-- {
		id := AllocID{}
		copy(id[:], r.take(16))
		number := r.uint()
		if format > 1 && number == uint64(len(l.nodes)) {
			l.nodes = append(l.nodes, t.loadNode(r.string(), r.string(), revision))
		}
		index += uint32(r.uint())
		grant := r.uint()
		hot := r.hot(c, format)
		cold := r.string()
		if r.failed || number >= uint64(len(l.nodes)) || grant > uint64(len(grants)) {
			return errCorruptBlock
		}
		if cold != "" && format == 1 {
			rest := &berthv1.Alloc{}
			if proto.Unmarshal([]byte(cold), rest) != nil {
				return errCorruptBlock
			}
			hot.flags = flagsOf(rest)
		}
		node := l.nodes[number]
		t.write(fixedRow{key: keyOf(id), cohort: c.number, node: node.number, index: index, grant: uint16(grant - 1)}, hot, cold, c, node) // 0 is noGrant
		l.unindexed = true
	}
	return nil
}

func (t *allocTable) loadNode(id, name string, revision uint64) *allocNode {
	n := t.node(id, name)
	n.revised.Store(revision)
	return n
}

// decodeGrants sets a cohort's grants. Equal grants share one message.
func (l *loadState) decodeGrants(c *cohort, encoded [][2]string) error {
	for _, g := range encoded {
		a := l.grants[g[0]]
		if a == nil {
			a = &berthv1.Assignment{}
			if err := proto.Unmarshal([]byte(g[0]), a); err != nil {
				return fmt.Errorf("%w: %w", errCorruptBlock, err)
			}
			l.grants[g[0]] = a
		}
		c.grants = append(c.grants, grant{a, g[0]})
	}
	return nil
}

func (r *blockReader) hot(c *cohort, format uint8) (h hotRow) {
	timed := false
	if states := r.take(2); !r.failed {
		h.desired, h.status, h.statusTime = states[0], states[1]&^noStatusTime, noTime
		timed = states[1]&noStatusTime == 0
	}
	if format > 1 {
		if flags := r.take(1); !r.failed {
			h.flags = flags[0]
		}
	}
	h.version = uint32(min(max(0, int64(c.version)+r.int()), math.MaxUint32))
	h.modifyRevision = c.createRevision + uint64(r.int())
	h.assignRevision = c.createRevision + uint64(r.int())
	h.modifyTime = c.createNano + r.int()
	if timed {
		h.statusTime = h.modifyTime + r.int()
	}
	return h
}

var errDuplicateAlloc = errors.New("reading the snapshot: duplicate allocation")

// finishLoad finishes loading and builds the ID indexes in bulk.
func (t *allocTable) finishLoad() error {
	if !t.w.loading.unindexed {
		return nil
	}
	written := make([]allocEntry, t.used)
	for slot := range t.used {
		key := t.fixed.at(slot).key
		written[slot] = allocEntry{key: key, slot: slot}
		t.w.slotByID.add(key, slot)
	}
	run := bucketSort(written)
	for i := range run[1:] {
		if run[i].key == run[i+1].key {
			return errDuplicateAlloc
		}
	}
	t.byID = sortedRuns[allocEntry]{sealed: [][]allocEntry{run}, live: len(run)}
	return nil
}
