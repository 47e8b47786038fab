package topology

// Slab allocates Usage values in large chunks. A Usage takes 304 bytes for a node with two cells,
// and 576 bytes for a node with eight. The zero value is ready for use. A chunk is freed once none
// of its usages is reachable.
type Slab struct {
	ones    []oneCell
	twos    []twoCell
	fours   []fourCell
	eights  []eightCell
	devices []uint16
}

// inline stores a usage next to its cells and words, so that they cost one cache miss.
type inline[Cells, Words any] struct {
	usage Usage
	cells Cells
	words Words
}

// Inline sizes for common hardware. A node that needs more words uses the next larger size.
type (
	oneCell   = inline[[1]cellUsage, [4]uint64]
	twoCell   = inline[[2]cellUsage, [8]uint64]
	fourCell  = inline[[4]cellUsage, [10]uint64]
	eightCell = inline[[8]cellUsage, [18]uint64]
)

// slabSize is the minimum number of values in a chunk.
const slabSize = 512

// NewUsage is like the function NewUsage, but allocates from the slab.
func (s *Slab) NewUsage(m *Machine) *Usage {
	var u *Usage
	switch cells, words := len(m.Cells), len(m.layout.initial); {
	case cells <= 1 && words <= len(oneCell{}.words):
		p := &allocate(&s.ones, 1)[0]
		u, p.usage.cells, p.usage.words = &p.usage, p.cells[:cells], p.words[:words]
	case cells <= 2 && words <= len(twoCell{}.words):
		p := &allocate(&s.twos, 1)[0]
		u, p.usage.cells, p.usage.words = &p.usage, p.cells[:cells], p.words[:words]
	case cells <= 4 && words <= len(fourCell{}.words):
		p := &allocate(&s.fours, 1)[0]
		u, p.usage.cells, p.usage.words = &p.usage, p.cells[:cells], p.words[:words]
	case cells <= 8 && words <= len(eightCell{}.words):
		p := &allocate(&s.eights, 1)[0]
		u, p.usage.cells, p.usage.words = &p.usage, p.cells[:cells], p.words[:words]
	default:
		return NewUsage(m)
	}
	u.machine = m
	u.devices = allocate(&s.devices, m.classOf(len(m.Kinds), -1))
	u.clear()
	return u
}

// allocate returns the next n zero values of a chunk.
func allocate[T any](chunk *[]T, n int) []T {
	if len(*chunk) < n {
		*chunk = make([]T, max(n, slabSize))
	}
	values := (*chunk)[:n:n]
	*chunk = (*chunk)[n:]
	return values
}
