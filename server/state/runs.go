package state

import (
	"iter"
	"maps"
	"math/bits"
	"slices"
	"sort"
	"sync"
)

// indexed is an entry of runs: a key and a tombstone flag. Two entries have the same key if
// neither is before the other. An entry with a lower head sorts first.
type indexed[E any] interface {
	before(E) bool
	gone() bool
	head() uint64
}

// runs is an ordered set, like an LSM tree, for data that is written in batches, copied after
// almost every batch and rarely read. Writes are buffered until a read or until the buffer is
// full, and then become an immutable sorted run that shadows older ones. Reads merge runs until
// each is at least twice as long as the next. Copies share everything, including the results of
// sorting.
type runs[E indexed[E]] struct {
	sealed [][]E // oldest first
	fresh  []E   // unsorted, in write order; copies share the array
	live   int   // number of live keys
	order  *order[E]
}

// order caches the sorted runs, including a prefix of fresh.
type order[E indexed[E]] struct {
	mu     sync.Mutex
	sealed map[int][][]E
}

// mostFresh limits the write buffer. Sorting a full one takes half a millisecond.
const mostFresh = 1 << 14

// add inserts a key that is absent.
func (r *runs[E]) add(e E) { r.write(e, 1) }

// remove writes a tombstone for a key that is present.
func (r *runs[E]) remove(e E) { r.write(e, -1) }

func (r *runs[E]) write(e E, more int) {
	r.live += more
	if r.fresh = append(r.fresh, e); len(r.fresh) < mostFresh {
		return
	}
	r.sealed = append(slices.Clip(r.sealed), runOf(r.fresh)) // copies share the slice
	r.fresh, r.order = make([]E, 0, mostFresh), nil          // more writes are likely
	if wasteful(r.sealed, r.live) {
		r.sealed = tidy(r.sealed, r.live)
	}
}

// sorted returns a few runs that hold all entries.
func (r *runs[E]) sorted() [][]E {
	if r.order == nil {
		return r.put()
	}
	r.order.mu.Lock()
	defer r.order.mu.Unlock()
	sealed, known := r.order.sealed[len(r.fresh)]
	if !known {
		sealed = r.put()
		r.order.sealed[len(r.fresh)] = sealed
	}
	return sealed
}

// adopt reuses a copy's sorted runs, unless it is still sorting.
func (r *runs[E]) adopt() {
	if r.order == nil || !r.order.mu.TryLock() {
		return
	}
	defer r.order.mu.Unlock()
	if len(r.order.sealed) > 0 {
		n := slices.Max(slices.Collect(maps.Keys(r.order.sealed)))
		r.sealed, r.fresh, r.order = r.order.sealed[n], r.fresh[n:], nil
	}
}

// put sorts all entries.
func (r *runs[E]) put() [][]E {
	if len(r.fresh) == 0 {
		return tidy(r.sealed, r.live)
	}
	return tidy(append(slices.Clip(r.sealed), runOf(r.fresh)), r.live)
}

// wasteful reports whether most entries are tombstones or removed keys.
func wasteful[E any](sealed [][]E, live int) bool {
	all := 0
	for _, run := range sealed {
		all += len(run)
	}
	return all > 2*live+mostFresh
}

// tidy merges adjacent runs until each is at least twice as long as the next, or all of them if
// they are wasteful.
func tidy[E indexed[E]](sealed [][]E, live int) [][]E {
	all := wasteful(sealed, live)
	for merged := true; merged; {
		var out [][]E
		merged = false
		for i := 0; i < len(sealed); i++ {
			run := sealed[i]
			if i+1 < len(sealed) && (all || len(run) < 2*len(sealed[i+1])) {
				run, merged = merge(run, sealed[i+1], i == 0), true
				i++
			}
			out = append(out, run)
		}
		sealed = out
	}
	return sealed
}

// runOf builds a run from buffered writes.
func runOf[E indexed[E]](written []E) []E {
	run := inOrder(written)
	if slices.ContainsFunc(run, E.gone) {
		run = newestOf(run)
	}
	return run
}

// inOrder sorts entries stably. Heads are mostly random, so it uses a bucket sort by head.
func inOrder[E indexed[E]](written []E) []E {
	width := bits.Len(uint(len(written)) / 4)
	shift := 64 - width
	begins := make([]int32, 1<<width+1) // start of each bucket, then its next free position
	for _, e := range written {
		begins[e.head()>>shift+1]++
	}
	for i := range 1 << width {
		begins[i+1] += begins[i]
	}
	out := make([]E, len(written))
	next := slices.Clone(begins)
	for _, e := range written {
		at := &next[e.head()>>shift]
		out[*at] = e
		*at++
	}
	for i := range 1 << width {
		if same := out[begins[i]:begins[i+1]]; len(same) > 1 {
			slices.SortStableFunc(same, compare) // short, so an insertion sort
		}
	}
	return out
}

func compare[E indexed[E]](a, b E) int {
	switch {
	case a.before(b):
		return -1
	case b.before(a):
		return 1
	}
	return 0
}

// newestOf keeps the last entry for each key.
func newestOf[E indexed[E]](run []E) []E {
	n := 0
	for i, e := range run {
		if i+1 == len(run) || e.before(run[i+1]) {
			run[n], n = e, n+1
		}
	}
	return run[:n]
}

// merge merges two runs. If last is true, there is no older run and tombstones are dropped.
func merge[E indexed[E]](old, young []E, last bool) []E {
	out := make([]E, 0, len(old)+len(young))
	for len(old) > 0 && len(young) > 0 {
		e := young[0]
		switch {
		case old[0].before(e):
			out, old = append(out, old[0]), old[1:]
			continue
		case !e.before(old[0]):
			old = old[1:]
		}
		if young = young[1:]; !last || !e.gone() {
			out = append(out, e)
		}
	}
	out = append(out, old...)
	for _, e := range young {
		if !last || !e.gone() {
			out = append(out, e)
		}
	}
	return out
}

func (r *runs[E]) len() int { return r.live }

// copy returns a copy that shares all storage.
func (r *runs[E]) copy() runs[E] {
	r.adopt()
	if r.order == nil {
		r.order = &order[E]{sealed: map[int][][]E{}}
	}
	return runs[E]{sealed: r.sealed, fresh: slices.Clip(r.fresh), live: r.live, order: r.order}
}

// find returns the entry with the given key.
func (r *runs[E]) find(key E) (e E, ok bool) {
	for _, run := range slices.Backward(r.sorted()) {
		if i := search(run, key); i < len(run) && !key.before(run[i]) {
			return run[i], !run[i].gone()
		}
	}
	return e, false
}

// search returns the index of the first entry that is not before key.
func search[E indexed[E]](run []E, key E) int {
	return sort.Search(len(run), func(i int) bool { return !run[i].before(key) })
}

// from iterates in order, starting at the first that is not before key.
func (r *runs[E]) from(key E) iter.Seq[E] {
	return func(yield func(E) bool) {
		sealed := r.sorted()
		heads := make([][]E, 0, len(sealed)) // the rest of each run, oldest first
		for _, run := range sealed {
			if i := search(run, key); i < len(run) {
				heads = append(heads, run[i:])
			}
		}
		for len(heads) > 0 {
			next := heads[0][0]
			for _, h := range heads[1:] {
				if !next.before(h[0]) {
					next = h[0] // the newer entry wins
				}
			}
			left := heads[:0]
			for _, h := range heads {
				if !next.before(h[0]) {
					h = h[1:]
				}
				if len(h) > 0 {
					left = append(left, h)
				}
			}
			if heads = left; !next.gone() && !yield(next) {
				return
			}
		}
	}
}
