package index

import "slices"

// sortItem is an entry during a rebuild.
type sortItem struct {
	key, hash uint64
	fits      uint64
	id        int32
}

// rebuild builds the index from scratch, which also compacts sparse blocks.
func (x *Index) rebuild() {
	x.clear()
	list := x.collectItems()
	x.blocks = slices.Grow(x.blocks, len(list)/blockFill+1)
	x.fill(x.radixSort(list))
}

// collectItems updates all entries and returns those that fit a shape.
func (x *Index) collectItems() []sortItem {
	all := 0
	has := func(slot int32) bool { return x.source.Node(slot) != nil }
	for slot := range x.source.Slots() {
		if has(slot) {
			all++
		}
	}
	if len(x.entries) == 0 {
		x.entries = slices.Grow(x.entries, all)
	}
	list := make([]sortItem, 0, all/4) // most entries are unlisted
	for slot := range x.source.Slots() {
		if !has(slot) {
			continue
		}
		id := x.ensureEntry(slot)
		e := &x.entries[id]
		FreeOn(x.source.Usage(slot), &e.free)
		e.lanes = x.lanesOf(slot)
		word := x.fitting(slot, &e.free)
		if word == 0 {
			e.at = unlisted
		} else if key, ok := x.source.Key(slot, &e.free); ok {
			list = append(list, sortItem{key, e.hash, word, id})
		}
	}
	return list
}

// digitBits is the number of bits per pass of the radix sort.
const digitBits = 11

// radixSort sorts the list by key, then by hash. It makes three passes over the top digits of the
// hashes, and then one pass for each digit in which the keys differ. A final insertion sort
// resolves the rare remaining ties.
func (x *Index) radixSort(list []sortItem) []sortItem {
	other := make([]sortItem, len(list))
	var every, some uint64 = ^uint64(0), 0
	for i := range list {
		every, some = every&list[i].key, some|list[i].key
	}
	for shift := 64 - 3*digitBits; shift < 64; shift += digitBits {
		sortByDigit(other, list, false, shift)
		list, other = other, list
	}
	for shift := 0; shift < 64; shift += digitBits {
		if (every^some)>>shift&(1<<digitBits-1) != 0 {
			sortByDigit(other, list, true, shift)
			list, other = other, list
		}
	}
	for i := range list {
		for k := i; k > 0 && x.comesBefore(&list[k], &list[k-1]); k-- {
			list[k], list[k-1] = list[k-1], list[k]
		}
	}
	return list
}

// sortByDigit is a stable counting sort by one digit of the keys or hashes.
func sortByDigit(into, list []sortItem, byKey bool, shift int) {
	var next [1 << digitBits]int32
	for i := range list {
		next[list[i].digit(byKey, shift)]++
	}
	sum := int32(0)
	for d, n := range next {
		next[d] = sum
		sum += n
	}
	for i := range list {
		at := &next[list[i].digit(byKey, shift)]
		into[*at] = list[i]
		*at++
	}
}

func (p *sortItem) digit(byKey bool, shift int) uint64 {
	n := p.hash
	if byKey {
		n = p.key
	}
	return n >> (shift & 63) % (1 << digitBits)
}

func (x *Index) comesBefore(a, b *sortItem) bool {
	if a.key != b.key || a.hash != b.hash {
		return a.key < b.key || a.key == b.key && a.hash < b.hash
	}
	u, v := x.boundOf(a.id, a.key), x.boundOf(b.id, b.key)
	return u.compare(&v) < 0
}

// A rebuild fills blocks and rows to three quarters.
const (
	blockFill = blockSize * 3 / 4
	rowFill   = rowSize * 3 / 4
)

// fill adds sorted entries to an empty index.
func (x *Index) fill(list []sortItem) {
	r, k := 0, 0
	for from := 0; from < len(list); from += blockFill {
		part := list[from:min(from+blockFill, len(list))]
		if from > 0 {
			low := x.boundOf(part[0].id, part[0].key)
			if k++; k < rowFill {
				x.rows[r].insert(k, x.newBlock(), low)
			} else {
				w := x.newRow()
				w.insert(0, x.newBlock(), low)
				r, k = r+1, 0
				x.insertRow(r, w)
			}
		}
		for i := range part {
			e := &x.entries[part[i].id]
			x.put(x.rows[r].blocks[k], part[i].id, part[i].key, part[i].fits)
			x.addToUnions(r, k, part[i].fits, e.lanes)
		}
	}
}
