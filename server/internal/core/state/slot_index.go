package state

// slotIndex maps allocation IDs to slots for the writer. The keys are stored only in the rows. The
// allocations of one entry have sequential IDs (rows.IDs) and are usually looked up together, so
// sixteen consecutive ones share a cache line.
type slotIndex struct {
	groups map[uint64]*slotGroup
	// latest caches the most recently used group.
	latest    *slotGroup
	latestKey uint64
	// collisions holds the IDs whose group entry is taken by an ID that differs only in its first
	// 8 digits.
	collisions map[allocKey]uint32
}

// slotGroup holds slots plus one, indexed by the ID's last digit. 0 means empty.
type slotGroup [16]uint32

// groupOf hashes the part of an ID that its group shares: all but the first 8 digits and the last.
// Hashes can collide.
func groupOf(k allocKey) uint64 { return k.hi<<32 ^ k.lo>>4 }

// group returns a key's group, or nil.
func (x *slotIndex) group(key allocKey) *slotGroup {
	if hash := groupOf(key); x.latest == nil || hash != x.latestKey {
		x.latest, x.latestKey = x.groups[hash], hash
	}
	return x.latest
}

// find returns a key's slot, checking it against the rows.
func (x *slotIndex) find(rows *slab[fixedRow], key allocKey) (slot uint32, ok bool) {
	if g := x.group(key); g != nil {
		if slot := g[key.lo%16]; slot != 0 && rows.at(slot-1).key == key {
			return slot - 1, true
		}
	}
	if len(x.collisions) > 0 {
		slot, ok = x.collisions[key]
	}
	return slot, ok
}

// add records the slot of a key that is absent.
func (x *slotIndex) add(key allocKey, slot uint32) {
	g := x.group(key)
	if g == nil {
		if x.groups == nil {
			x.groups, x.collisions = map[uint64]*slotGroup{}, map[allocKey]uint32{}
		}
		g = &slotGroup{}
		x.groups[x.latestKey], x.latest = g, g
	}
	if at := &g[key.lo%16]; *at == 0 {
		*at = slot + 1
	} else {
		x.collisions[key] = slot
	}
}

// remove deletes a key that is present.
func (x *slotIndex) remove(rows *slab[fixedRow], key allocKey) {
	g := x.group(key)
	if g == nil || g[key.lo%16] == 0 || rows.at(g[key.lo%16]-1).key != key {
		delete(x.collisions, key)
		return
	}
	if g[key.lo%16] = 0; *g == (slotGroup{}) {
		delete(x.groups, x.latestKey)
		x.latest = nil
	}
}
