package state

import (
	"iter"
	"math"
	"slices"
)

// slotLists holds the slots of each job or node as singly linked lists, newest first. Removed
// slots stay in a list until it is swept. A write therefore touches only recently written rows,
// which are rarely shared with a view.
type slotLists struct {
	heads slab[uint32] // newest slot, by job or node number
	next  slab[uint32] // next older slot, by slot
}

// heads and next store slots plus one, and 0 ends a list. unlisted marks a slot that is in no
// list.
const unlisted = math.MaxUint32

func (l *slotLists) copy() slotLists {
	return slotLists{heads: l.heads.copy(), next: l.next.copy()}
}

// add prepends a slot to a list. unused means that no copy can see the slot.
func (l *slotLists) add(number, slot uint32, unused bool) {
	head := l.heads.mutable(number)
	if unused {
		*l.next.unshared(slot) = *head
	} else {
		*l.next.mutable(slot) = *head
	}
	*head = slot + 1
}

// list iterates over a list, newest first, including removed slots.
func (l *slotLists) list(number uint32) iter.Seq[uint32] {
	return func(yield func(uint32) bool) {
		for at := l.heads.get(number); at != 0; at = *l.next.at(at - 1) {
			if !yield(at - 1) {
				return
			}
		}
	}
}

// sweep unlinks the removed slots of a list.
func (l *slotLists) sweep(number uint32, removed func(slot uint32) bool) {
	kept := uint32(0) // the last kept slot plus one
	for _, slot := range slices.Collect(l.list(number)) {
		next := *l.next.at(slot)
		switch {
		case !removed(slot):
			kept = slot + 1
			continue
		case kept == 0:
			*l.heads.mutable(number) = next
		default:
			*l.next.mutable(kept - 1) = next
		}
		*l.next.mutable(slot) = unlisted
	}
}

// contains reports whether a slot is in a list.
func (l *slotLists) contains(slot uint32) bool { return *l.next.at(slot) != unlisted }

// sweepDue reports whether a list with these numbers of live and removed slots should be swept.
// The threshold limits the amortized cost to five visited slots per removal.
func sweepDue(live, removed uint32) bool { return 4*removed >= live }
