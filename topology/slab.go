package topology

// Slab makes usages for many machines in few pieces of memory: 304 bytes for a node of
// two cells, 576 for one of eight. The zero value is ready. Memory is given back when
// nothing that was made of the same piece is in use any more.
type Slab struct {
	ones    []oneCell
	twos    []twoCell
	fours   []fourCell
	eights  []eightCell
	devices []uint16
}

// inline is a usage with its cells and words right behind it, so that memory is waited
// for once, not for each of them in turn.
type inline[Cells, Words any] struct {
	usage Usage
	cells Cells
	words Words
}

// The usual machines. One with more words than that takes the next size.
type (
	oneCell   = inline[[1]cellUsage, [4]uint64]
	twoCell   = inline[[2]cellUsage, [8]uint64]
	fourCell  = inline[[4]cellUsage, [10]uint64]
	eightCell = inline[[8]cellUsage, [18]uint64]
)

// slabSize is how many of each a piece has at least.
const slabSize = 512

// NewUsage is as the function of that name.
func (s *Slab) NewUsage(m *Machine) *Usage {
	var u *Usage
	switch cells, words := len(m.Cells), len(m.layout.initial); {
	case cells <= 1 && words <= len(oneCell{}.words):
		p := &piece(&s.ones, 1)[0]
		u, p.usage.cells, p.usage.words = &p.usage, p.cells[:cells], p.words[:words]
	case cells <= 2 && words <= len(twoCell{}.words):
		p := &piece(&s.twos, 1)[0]
		u, p.usage.cells, p.usage.words = &p.usage, p.cells[:cells], p.words[:words]
	case cells <= 4 && words <= len(fourCell{}.words):
		p := &piece(&s.fours, 1)[0]
		u, p.usage.cells, p.usage.words = &p.usage, p.cells[:cells], p.words[:words]
	case cells <= 8 && words <= len(eightCell{}.words):
		p := &piece(&s.eights, 1)[0]
		u, p.usage.cells, p.usage.words = &p.usage, p.cells[:cells], p.words[:words]
	default:
		return NewUsage(m)
	}
	u.machine = m
	u.devices = piece(&s.devices, m.classOf(len(m.Kinds), -1))
	u.clear()
	return u
}

// piece cuts n zero values off what is left.
func piece[T any](from *[]T, n int) []T {
	if len(*from) < n {
		*from = make([]T, max(n, slabSize))
	}
	cut := (*from)[:n:n]
	*from = (*from)[n:]
	return cut
}
