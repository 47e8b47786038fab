package state

import "slices"

// slabRows is the number of rows per chunk. Copying a chunk takes microseconds, and a million rows
// need few chunks.
const slabRows = 64

// slabPage is the number of chunks per page. It is small for the same reason as slabRows, and
// because page.owned has one bit per chunk.
const slabPage = 64

// slab is a copy-on-write array, stored in pages of chunks. Before the original slab modifies a
// row, it copies the row's chunk and page if they are shared. In a large slab, T should be
// pointer-free, so that the garbage collector does not scan the rows. One goroutine modifies the
// original, and copies are read-only.
type slab[T any] struct {
	pages []*page[T]
	// epoch counts the copies. Pages, their chunks and the page list are shared if they are from
	// an older epoch.
	epoch, listEpoch uint64
}

type page[T any] struct {
	epoch  uint64
	owned  uint64 // bitmap of the chunks created in the page's epoch
	chunks [slabPage]*slabChunk[T]
}

type slabChunk[T any] [slabRows]T

// at returns a row for reading, or nil if its chunk does not exist.
func (s *slab[T]) at(i uint32) *T {
	if n := int(i / slabRows); n/slabPage < len(s.pages) {
		if p := s.pages[n/slabPage]; p != nil && p.chunks[n%slabPage] != nil {
			return &p.chunks[n%slabPage][i%slabRows]
		}
	}
	return nil
}

// get returns a row's value, or zero if it was never written.
func (s *slab[T]) get(i uint32) (v T) {
	if p := s.at(i); p != nil {
		v = *p
	}
	return v
}

// mutable returns a row for writing, copying its chunk if it is shared.
func (s *slab[T]) mutable(i uint32) *T {
	p, k := s.ownPage(i/slabRows), i/slabRows%slabPage
	if p.owned>>k&1 == 0 {
		if shared := p.chunks[k]; shared == nil {
			p.chunks[k] = new(slabChunk[T])
		} else {
			p.chunks[k] = (*slabChunk[T])(slices.Clone(shared[:]))
		}
		p.owned |= 1 << k
	}
	return &p.chunks[k][i%slabRows]
}

// unshared returns a row for writing without copying its chunk. The row must not be in use in any
// copy of the slab.
func (s *slab[T]) unshared(i uint32) *T {
	if row := s.at(i); row != nil {
		return row
	}
	return s.mutable(i)
}

// ownPage returns the unshared page of the nth chunk.
func (s *slab[T]) ownPage(n uint32) *page[T] {
	at := int(n / slabPage)
	if at < len(s.pages) && s.pages[at] != nil && s.pages[at].epoch == s.epoch {
		return s.pages[at]
	}
	if s.listEpoch != s.epoch {
		s.pages, s.listEpoch = slices.Clone(s.pages), s.epoch
	}
	for at >= len(s.pages) {
		s.pages = append(s.pages, nil)
	}
	p := &page[T]{epoch: s.epoch}
	if old := s.pages[at]; old != nil {
		p.chunks = old.chunks
	}
	s.pages[at] = p
	return p
}

// copy returns a copy that shares all storage.
func (s *slab[T]) copy() slab[T] {
	s.epoch++
	return slab[T]{pages: s.pages}
}

// numberPool allocates numbers from 0, reusing freed ones first.
type numberPool struct {
	next uint32
	free []uint32
}

// acquire returns a number. fresh is true if it has never been used.
func (n *numberPool) acquire() (number uint32, fresh bool) {
	if last := len(n.free) - 1; last >= 0 {
		number, n.free = n.free[last], n.free[:last]
		return number, false
	}
	n.next++
	return n.next - 1, true
}

func (n *numberPool) release(number uint32) { n.free = append(n.free, number) }
