package state

import (
	"cmp"
	"encoding/binary"
	"iter"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Snapshots store allocations in blocks of rows, at about 30 bytes and a fraction of a microsecond
// per allocation. A block is a format byte followed by cohorts, each with its keys, grants and
// rows. A node's ID and name are written at its first use in the snapshot, and later rows refer to
// it by number. Rows are ordered by cohort, index and ID, so equal states have equal blocks.

// blockVersion is the newest block format. In format 1, each cohort has its own node table and
// rows have no flags.
const blockVersion = 2

// blockRows and blockBytes limit a block, because a reader holds one in memory.
const (
	blockRows  = 4096
	blockBytes = 1 << 20
)

// blocks iterates over the blocks of a table. Each block is valid only until the next iteration.
func (t *allocTable) blocks() iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		w := blockWriter{t: t}
		for _, slots := range t.byCohort() {
			for len(slots) > 0 {
				slots = slots[w.writeCohort(slots):]
				if (w.rows >= blockRows || len(w.buf) >= blockBytes) && !yield(w.take()) {
					return
				}
			}
		}
		if w.rows > 0 {
			yield(w.take())
		}
	}
}

// byCohort returns the slots of each cohort, in block order.
func (t *allocTable) byCohort() [][]uint32 {
	lists := map[*cohort][]uint32{}
	for slot := range t.all() {
		c := *t.cohorts.at(t.fixed.at(slot).cohort)
		lists[c] = append(lists[c], slot)
	}
	cohorts := make([]*cohort, 0, len(lists))
	for c := range lists {
		cohorts = append(cohorts, c)
	}
	slices.SortFunc(cohorts, func(a, b *cohort) int { return cmp.Or(a.compare(b), cmp.Compare(a.number, b.number)) })
	var out [][]uint32
	for i, c := range cohorts {
		if i > 0 && c.compare(cohorts[i-1]) == 0 { // the cohorts have equal fields, so merge them
			out[len(out)-1] = append(out[len(out)-1], lists[c]...)
		} else {
			out = append(out, lists[c])
		}
	}
	for _, slots := range out {
		slices.SortFunc(slots, func(a, b uint32) int {
			x, y := t.fixed.at(a), t.fixed.at(b)
			return cmp.Or(cmp.Compare(x.index, y.index), x.key.compare(y.key))
		})
	}
	return out
}

func (c *cohort) compare(o *cohort) int {
	return cmp.Or(cmp.Compare(c.createRevision, o.createRevision), cmp.Compare(c.job.namespace, o.job.namespace), cmp.Compare(c.job.name, o.job.name),
		cmp.Compare(c.group, o.group), cmp.Compare(c.evalID, o.evalID), cmp.Compare(c.version, o.version), cmp.Compare(c.createNano, o.createNano))
}

type blockWriter struct {
	t    *allocTable
	buf  []byte
	rows int
	body []byte

	nodes     []uint64 // snapshot node numbers plus one, indexed by table node number
	nodeCount uint64   // nodes numbered so far
}

func (w *blockWriter) take() []byte {
	b := w.buf
	w.buf, w.rows = w.buf[:0], 0
	return b
}

// writeCohort writes as many of a cohort's rows as fit in the block, at least one, and returns the
// count.
func (w *blockWriter) writeCohort(slots []uint32) int {
	t := w.t
	if len(w.buf) == 0 {
		w.buf = append(w.buf, blockVersion)
	}
	c := t.row(slots[0]).cohort
	for _, s := range []string{c.job.namespace, c.job.name, c.group, c.evalID} {
		w.buf = appendBlockString(w.buf, s)
	}
	w.buf = binary.AppendUvarint(w.buf, uint64(c.version))
	w.buf = binary.AppendUvarint(w.buf, c.createRevision)
	w.buf = binary.AppendVarint(w.buf, c.createNano)

	var grants grantTable
	w.body = w.body[:0]
	index, n := uint32(0), 0
	for ; n < len(slots) && w.rows < blockRows && len(w.buf)+len(w.body) < blockBytes; n++ {
		r := t.row(slots[n])
		w.body = append(w.body, keyBytes(r.fixed.key)...)
		w.writeNode(r.node)
		w.body = binary.AppendUvarint(w.body, uint64(r.fixed.index-index))
		w.body = binary.AppendUvarint(w.body, w.grant(&grants, &r))
		w.body = appendHot(w.body, r.hot, c)
		w.body = appendBlockString(w.body, r.cold)
		index = r.fixed.index
		w.rows++
	}
	w.buf = grants.append(w.buf)
	w.buf = binary.AppendUvarint(w.buf, uint64(n))
	w.buf = append(w.buf, w.body...)
	return n
}

// writeNode writes a node's number, and on first use its ID and name.
func (w *blockWriter) writeNode(n *allocNode) {
	if missing := int(n.number) + 1 - len(w.nodes); missing > 0 {
		w.nodes = append(w.nodes, make([]uint64, missing)...)
	}
	number := &w.nodes[n.number]
	if *number != 0 {
		w.body = binary.AppendUvarint(w.body, *number-1)
		return
	}
	w.body = appendBlockString(appendBlockString(binary.AppendUvarint(w.body, w.nodeCount), n.id), n.name)
	w.nodeCount++
	*number = w.nodeCount
}

// grant returns the number of a row's grant in the block, or 0 if it has none.
func (w *blockWriter) grant(grants *grantTable, r *AllocRow) uint64 {
	a := r.Assignment()
	if a == nil {
		return 0
	}
	if grants.last == a {
		return grants.lastNumber + 1
	}
	grants.last, grants.lastNumber = a, grants.number(string(appendMessage(nil, a)))
	return grants.lastNumber + 1
}

// appendHot writes a row's mutable fields as deltas from their initial values.
func appendHot(b []byte, h hotRow, c *cohort) []byte {
	status := h.status
	if h.statusTime == noTime {
		status |= noStatusTime
	}
	b = append(b, h.desired, status, h.flags)
	b = binary.AppendVarint(b, int64(h.version)-int64(c.version))
	b = binary.AppendVarint(b, int64(h.modifyRevision-c.createRevision))
	b = binary.AppendVarint(b, int64(h.assignRevision-c.createRevision))
	b = binary.AppendVarint(b, h.modifyTime-c.createNano)
	if h.statusTime == noTime {
		return b
	}
	return binary.AppendVarint(b, h.statusTime-h.modifyTime)
}

// noStatusTime is a status bit that means no time follows.
const noStatusTime = 0x80

func keyBytes(k allocKey) []byte {
	id := k.id()
	return id[:]
}

func appendBlockString(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

// grantTable numbers the grants of a cohort, in the order of their first use.
type grantTable struct {
	numbers map[string]uint64
	encoded []byte

	last       *berthv1.Assignment // the grant numbered lastNumber
	lastNumber uint64
}

func (t *grantTable) number(grant string) uint64 {
	n, ok := t.numbers[grant]
	if !ok {
		if t.numbers == nil {
			t.numbers = map[string]uint64{}
		}
		n = uint64(len(t.numbers))
		t.numbers[grant] = n
		t.encoded = append(appendBlockString(t.encoded, grant), 0) // an empty string, for compatibility with format 1
	}
	return n
}

func (t *grantTable) append(b []byte) []byte {
	return append(binary.AppendUvarint(b, uint64(len(t.numbers))), t.encoded...)
}
