package topology

// The values of Shortfall.Resource for best-effort work.
const (
	BestEffortCPU    = "best-effort cpu"    // millicores
	BestEffortMemory = "best-effort memory" // MiB
)

// BestEffort is an amount of the CPU and memory that a node offers to best-effort work. It is
// accounted apart from the cells, so it never reduces the capacity for other grants.
type BestEffort struct{ Milli, MemoryMiB uint64 }

// Any reports whether either amount is positive.
func (b BestEffort) Any() bool { return b.Milli|b.MemoryMiB != 0 }

// SetOffer sets the node's capacity for best-effort work. Existing grants may exceed it.
func (u *Usage) SetOffer(offer BestEffort) {
	if u.extra != nil || offer.Any() {
		u.ensureExtra().offer = offer
	}
}

// FreeBestEffort returns the part of the offer that is not granted.
func (u *Usage) FreeBestEffort() BestEffort {
	if u.extra == nil {
		return BestEffort{}
	}
	offer, granted := u.extra.offer, u.extra.bestEffort
	return BestEffort{remaining(offer.Milli, granted.Milli), remaining(offer.MemoryMiB, granted.MemoryMiB)}
}

func (u *Usage) bestEffortShortfall(wanted BestEffort) *Shortfall {
	switch free := u.FreeBestEffort(); {
	case wanted.Milli > free.Milli:
		return &Shortfall{Resource: BestEffortCPU, Cell: NodeWide, Wanted: wanted.Milli, Free: free.Milli}
	case wanted.MemoryMiB > free.MemoryMiB:
		return &Shortfall{Resource: BestEffortMemory, Cell: NodeWide, Wanted: wanted.MemoryMiB, Free: free.MemoryMiB}
	}
	return nil
}

func (b *BestEffort) add(o BestEffort) {
	b.Milli, b.MemoryMiB = b.Milli+o.Milli, b.MemoryMiB+o.MemoryMiB
}

func (b *BestEffort) subtract(o BestEffort) {
	b.Milli, b.MemoryMiB = remaining(b.Milli, o.Milli), remaining(b.MemoryMiB, o.MemoryMiB)
}
