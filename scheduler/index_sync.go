package scheduler

import "github.com/berthd/berth/topology"

// sync takes in what has changed on the fleet's nodes since the last time.
func (x *index) sync() {
	f := x.f
	if x.seen == x.moves.n {
		return
	}
	if x.changes != f.changes {
		for l := range x.lanes {
			f.refresh(x.lanes[l].view)
		}
		x.changes = f.changes
	}
	moves, all := x.moves.since(x.seen)
	if !all {
		x.rebuild()
	}
	for len(moves) > 0 {
		n := min(len(moves), batch)
		x.takeIn(moves[:n])
		moves = moves[n:]
	}
	x.seen = x.moves.n
}

// batch is how many moves are taken in at a time.
const batch = 32

// takeIn takes moves in. Where there are several, all that they need is asked for
// first: memory gives many answers at a time to who asks for them all at once.
func (x *index) takeIn(moves []move) {
	if len(moves) > 2 {
		for i := range moves {
			x.prefetchNode(moves[i].slot)
		}
		for i := range moves {
			x.prefetchBlock(moves[i].slot)
		}
	}
	static := false
	for i := range moves {
		m := &moves[i]
		static = static || m.static
		if i+1 < len(moves) && moves[i+1].slot == m.slot {
			continue // what counts is how the node is now
		}
		if static {
			x.forget(m.slot)
		}
		x.update(m.slot)
		static = false
	}
}

// entryOf is the number of a node's entry; none: it has none.
func (x *index) entryOf(slot int32) int32 {
	if int(slot) >= len(x.number) {
		return none
	}
	return x.number[slot] - 1
}

func (x *index) prefetchNode(slot int32) {
	x.f.nodes[slot].usage.Prefetch()
	if id := x.entryOf(slot); id != none {
		topology.Prefetch(&x.entries[id])
	}
}

func (x *index) prefetchBlock(slot int32) {
	if id := x.entryOf(slot); id != none {
		at := max(x.entries[id].at, 0) // those outside have none: any will do
		b := &x.blocks[at/depth]
		topology.Prefetch(&b.taken)
		topology.Prefetch(&b.fits[at%depth])
	}
}

// update puts the entry of a node where it belongs.
func (x *index) update(slot int32) {
	if x.f.nodes[slot].node == nil {
		return
	}
	id := x.claim(slot)
	if x.isolates() {
		x.relist(id)
	}
	u, e := x.f.nodes[slot].usage, &x.entries[id]
	was := e.left
	leftOn(u, &e.left)
	if e.at == none {
		e.in = x.lanesOf(slot)
	}
	word := x.fitting(slot, &e.left)
	if word == 0 { // nobody asks for its key
		x.leave(e, outside)
	} else if key, ok := x.keyFor(slot, &e.left); ok {
		x.set(id, key, word, &was)
	} else {
		x.leave(e, none)
	}
}

// keyFor is the key of a node of which so much is left; false: it has no place here.
func (x *index) keyFor(slot int32, left *vector) (uint64, bool) {
	if x.rates != nil {
		key := x.rates(slot)
		return key, key != unrated
	}
	return x.rank.keyWith(x.f.nodes[slot].usage, left), true
}

// isolates says that there are lanes by some group's instances.
func (x *index) isolates() bool { return x.levels > 0 }

// forget takes a node out: it is gone, or what it is made of has changed.
func (x *index) forget(slot int32) {
	id := x.entryOf(slot)
	if id == none {
		return
	}
	x.leave(&x.entries[id], none)
	x.spare = append(x.spare, id)
	x.number[slot] = 0
}

// claim gives the number of a node's entry, and makes it where there is none.
func (x *index) claim(slot int32) int32 {
	if id := x.entryOf(slot); id != none {
		return id
	}
	return x.enter(slot)
}

// enter makes an entry for a node.
func (x *index) enter(slot int32) int32 {
	if all := len(x.f.nodes); all > len(x.number) {
		x.number = resize(x.number, all)
	}
	id := int32(len(x.entries))
	if n := len(x.spare); n > 0 {
		id = x.spare[n-1]
		x.spare = x.spare[:n-1]
	} else {
		x.entries = append(roomFor(x.f, x.entries, 1), entry{})
	}
	x.entries[id] = entry{tie: x.f.hashes[slot], slot: slot, at: none}
	x.number[slot] = id + 1
	return id
}
