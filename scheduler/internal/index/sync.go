package index

import "slices"

// Sync applies the changes in the log, or rebuilds the index if too many were missed.
func (x *Index) Sync() {
	if x.seen == x.log.n {
		return
	}
	changes, complete := x.log.since(x.seen)
	if !complete || slices.ContainsFunc(changes, func(m Change) bool { return m.Static }) {
		for l := range x.lanes {
			x.lanes[l].nodes.Refresh()
		}
	}
	if !complete {
		x.rebuild()
	}
	x.apply(changes)
	x.seen = x.log.n
}

// apply updates the entries of changed nodes.
func (x *Index) apply(changes []Change) {
	static := false
	for i := range changes {
		m := &changes[i]
		static = static || m.Static
		if i+1 < len(changes) && changes[i+1].Slot == m.Slot {
			continue // only the current state matters
		}
		if static {
			x.Remove(m.Slot)
		}
		x.update(m.Slot)
		static = false
	}
}

// entryOf returns the index of a node's entry, or none.
func (x *Index) entryOf(slot int32) int32 {
	if int(slot) >= len(x.number) {
		return none
	}
	return x.number[slot] - 1
}

// update recomputes a node's entry and moves it to its position.
func (x *Index) update(slot int32) {
	if x.source.Node(slot) == nil {
		return
	}
	id := x.ensureEntry(slot)
	if x.hasCountedLanes() {
		x.updateLanes(id)
	}
	u, e := x.source.Usage(slot), &x.entries[id]
	was := e.free
	FreeOn(u, &e.free)
	if e.at == none {
		e.lanes = x.lanesOf(slot)
	}
	word := x.fitting(slot, &e.free)
	if word == 0 { // skip computing the key
		x.unlink(e, unlisted)
	} else if key, ok := x.source.Key(slot, &e.free); ok {
		x.set(id, key, word, &was)
	} else {
		x.unlink(e, none)
	}
}

func (x *Index) hasCountedLanes() bool { return x.countedLanes > 0 }

// Remove deletes a node's entry. Call it before the node is removed or its hardware changes.
func (x *Index) Remove(slot int32) {
	id := x.entryOf(slot)
	if id == none {
		return
	}
	x.unlink(&x.entries[id], none)
	x.freeEntries = append(x.freeEntries, id)
	x.number[slot] = 0
}

// ensureEntry returns the index of a node's entry, and creates it if necessary.
func (x *Index) ensureEntry(slot int32) int32 {
	if id := x.entryOf(slot); id != none {
		return id
	}
	return x.addEntry(slot)
}

// addEntry creates the entry of a node.
func (x *Index) addEntry(slot int32) int32 {
	if all := int(x.source.Slots()); all > len(x.number) {
		x.number = extend(x.number, all)
	}
	id := int32(len(x.entries))
	if n := len(x.freeEntries); n > 0 {
		id = x.freeEntries[n-1]
		x.freeEntries = x.freeEntries[:n-1]
	} else {
		x.entries = append(x.entries, entry{})
	}
	x.entries[id] = entry{hash: x.source.Hash(slot), slot: slot, at: none}
	x.number[slot] = id + 1
	return id
}
