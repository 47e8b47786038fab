package state

import (
	"sort"
	"time"

	"google.golang.org/protobuf/proto"
)

// Kind is the type of a change.
type Kind uint8

// Kinds of change.
const (
	Created Kind = iota
	Updated
	Deleted
)

// String returns the kind's name as used in events.
func (k Kind) String() string { return [...]string{"created", "updated", "deleted"}[k] }

// Change is one item that was created, updated or deleted.
type Change struct {
	Revision  uint64
	Time      time.Time // when it was proposed
	Table     Table
	Kind      Kind
	Namespace string

	key            string
	item, before   proto.Message // for tables other than allocations
	rowBefore, row AllocRow
}

// Key returns the item's name or ID.
func (c *Change) Key() string {
	if c.Table != TableAllocs {
		return c.key
	}
	if c.row.Exists() {
		return c.row.ID().String()
	}
	return c.rowBefore.ID().String()
}

// Item returns the item after the change, or nil if it was deleted. Each call builds a new message
// for an allocation.
func (c *Change) Item() proto.Message {
	if c.Table == TableAllocs {
		return messageOf(&c.row)
	}
	return c.item
}

// Before returns the item before the change, or nil if it was created.
func (c *Change) Before() proto.Message {
	if c.Table == TableAllocs {
		return messageOf(&c.rowBefore)
	}
	return c.before
}

// Allocs returns an allocation's rows before and after the change. One of them may not exist.
func (c *Change) Allocs() (before, after *AllocRow) { return &c.rowBefore, &c.row }

func messageOf(r *AllocRow) proto.Message {
	if !r.Exists() {
		return nil
	}
	return r.Alloc()
}

// change describes a write to a table. before and after are nil interfaces if absent.
type change struct {
	table     Table
	namespace string
	key       string
	job       string // job of an evaluation or deployment, or service name of a service instance
	before    proto.Message
	after     proto.Message
}

// orNil returns a nil interface for an absent item.
func orNil(item proto.Message, ok bool) proto.Message {
	if !ok {
		return nil
	}
	return item
}

// recordChange records a write in the history, for Revised and for watchers.
func (tx *Tx) recordChange(c change) {
	if tx.store == nil { // see Draft
		return
	}
	next := tx.store.history.next(tx.time)
	*next = Change{
		Revision: tx.revision, Time: tx.time, Table: c.table, Kind: kindOf(c.before != nil, c.after != nil),
		Namespace: c.namespace, key: c.key, item: c.after, before: c.before,
	}
	if tx.onChange != nil {
		(*tx.onChange)(next)
	}
	tx.revised.record(tx.revision, c)
	tx.store.watchers.markChange(c)
}

func kindOf(before, after bool) Kind {
	switch {
	case !after:
		return Deleted
	case !before:
		return Created
	}
	return Updated
}

// Changes returns the changes after a revision, oldest first. It returns about limit changes, and
// never splits a revision. If it returns false, the history no longer reaches back to that
// revision: read a new View and continue from its Revision.
func (s *Store) Changes(after uint64, limit int) ([]Change, bool) {
	var changes []Change
	ok := s.EachChange(after, limit, func(c *Change) { changes = append(changes, *c) })
	return changes, ok
}

// EachChange is like Changes but avoids copying. The store is locked during the calls, so visit must
// not block, call the store or keep the pointer.
func (s *Store) EachChange(after uint64, limit int, visit func(*Change)) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.history.since(after, limit, visit)
}

// OldestChange returns the earliest revision that Changes accepts.
func (s *Store) OldestChange() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.history.floor
}

// history is a ring buffer of recent changes. Its chunks are allocated on demand, because changes
// are large and a growing slice would copy them repeatedly.
type history struct {
	chunks []*[historyChunk]Change
	limit  int
	len    int    // at most limit
	head   int    // index of the oldest
	floor  uint64 // every change above this revision is in the ring
}

const (
	historyChunk = 256
	// Each change keeps old versions of an item in memory, and only a burst needs the whole ring.
	// Changes therefore expire after historyAge, except for the newest minHistory.
	historyAge = 15 * time.Minute
	minHistory = 4096
)

func newHistory(limit int) history {
	return history{chunks: make([]*[historyChunk]Change, (limit+historyChunk-1)/historyChunk), limit: limit}
}

// next returns the position for the next change, after dropping old ones.
func (h *history) next(now time.Time) *Change {
	for h.len == h.limit || h.len >= minHistory && now.Sub(h.at(0).Time) > historyAge {
		h.dropOldest()
	}
	i := h.position(h.len)
	if h.chunks[i/historyChunk] == nil {
		h.chunks[i/historyChunk] = new([historyChunk]Change)
	}
	h.len++
	return &h.chunks[i/historyChunk][i%historyChunk]
}

func (h *history) dropOldest() {
	chunk, oldest := h.head/historyChunk, h.at(0)
	h.floor, h.head = oldest.Revision, h.position(1)
	if h.len--; h.len+1 == h.limit { // the next change overwrites it
		return
	}
	*oldest = Change{}
	if h.head%historyChunk == 0 && h.limit-h.len >= historyChunk {
		h.chunks[chunk] = nil
	}
}

func (h *history) reset(floor uint64) {
	clear(h.chunks)
	h.len, h.head, h.floor = 0, 0, floor
}

// position returns the position of the i-th oldest change, for i up to limit.
func (h *history) position(i int) int {
	if i += h.head; i >= h.limit {
		return i - h.limit
	}
	return i
}

func (h *history) at(i int) *Change {
	i = h.position(i)
	return &h.chunks[i/historyChunk][i%historyChunk]
}

// since visits the changes after a revision.
func (h *history) since(after uint64, limit int, visit func(*Change)) bool {
	if after < h.floor {
		return false
	}
	first := sort.Search(h.len, func(i int) bool { return h.at(i).Revision > after }) // revisions never decrease
	for i := first; i < h.len && (i-first < limit || h.at(i).Revision == h.at(i-1).Revision); i++ {
		visit(h.at(i))
	}
	return true
}
