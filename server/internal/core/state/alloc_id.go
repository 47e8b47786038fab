package state

import (
	"cmp"
	"encoding/binary"

	"github.com/berthd/berth/server/internal/core/rows"
)

// AllocID is the binary form of an allocation ID.
type AllocID = rows.ID

// ParseAllocID parses an ID in canonical form. If it returns false, no allocation has that ID.
func ParseAllocID(s string) (AllocID, bool) { return rows.ParseID(s) }

// allocKey is an ID as two integers with the same ordering.
type allocKey struct{ hi, lo uint64 }

func keyOf(id AllocID) allocKey {
	return allocKey{binary.BigEndian.Uint64(id[:8]), binary.BigEndian.Uint64(id[8:])}
}

func (k allocKey) id() (id AllocID) {
	binary.BigEndian.PutUint64(id[:8], k.hi)
	binary.BigEndian.PutUint64(id[8:], k.lo)
	return id
}

func (k allocKey) compare(o allocKey) int {
	return cmp.Or(cmp.Compare(k.hi, o.hi), cmp.Compare(k.lo, o.lo))
}

// lowerBound returns a lower bound on the keys of IDs whose text is at least start.
func lowerBound(start string) allocKey {
	var id AllocID
	digits := 0
	for i := 0; i < len(start) && digits < 32; i++ {
		if start[i] == '-' && (i == 8 || i == 13 || i == 18 || i == 23) {
			continue
		}
		v := rows.HexValue(start[i])
		if v > 15 || i == 8 || i == 13 || i == 18 || i == 23 {
			break // the rest is compared as text
		}
		id[digits/2] |= v << (4 * (1 - digits%2))
		digits++
	}
	return keyOf(id)
}

// less is a faster compare(o) < 0. It accounts for half the time of an index lookup.
func (k allocKey) less(o allocKey) bool { return k.hi < o.hi || k.hi == o.hi && k.lo < o.lo }
