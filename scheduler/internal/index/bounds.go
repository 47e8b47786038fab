package index

import (
	"cmp"
	"math"
	"math/bits"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// order is a position in the index: the key, then the stable hash.
type order struct{ key, hash uint64 }

// bound is a position in the index that is unique, because the node ID breaks ties between equal
// orders.
type bound struct {
	order
	node *berthv1.Node
}

func (a *bound) compare(b *bound) int {
	switch {
	case a.key != b.key:
		return cmp.Compare(a.key, b.key)
	case a.hash != b.hash:
		return cmp.Compare(a.hash, b.hash)
	case a.node == b.node:
		return 0
	}
	return cmp.Compare(a.node.GetId(), b.node.GetId())
}

// bounds is a sorted list of bounds, stored as an implicit 8-ary search tree.
type bounds struct {
	// octets holds the levels of the tree, root first. The leaves hold all orders. Each higher
	// level holds every eighth order of the level below. Unused positions hold maxOrder.
	octets []octet
	n      int
	// nodes holds the node of each bound. It is stored separately because searches rarely need it.
	nodes []*berthv1.Node
}

// octet is a node of the search tree. It fills two cache lines.
type octet [8]order

// maxOrder sorts after every entry.
var maxOrder = order{math.MaxUint64, math.MaxUint64}

func (l *bounds) at(i int) bound { return bound{*l.order(i), l.nodes[i]} }

func (l *bounds) order(i int) *order { return &l.octets[l.leaves()+i/8][i%8] }

// leaves returns the index of the first leaf. The tree has 1 + 8 + ... + 8^n octets, and the last
// 8^n are leaves.
func (l *bounds) leaves() int { return len(l.octets) / 8 }

func (l *bounds) insert(i int, b bound) {
	l.nodes = slices.Insert(l.nodes, i, b.node)
	if l.n == 8*(len(l.octets)-l.leaves()) {
		l.grow()
	}
	for k := l.n; k > i; k-- {
		*l.order(k) = *l.order(k - 1)
	}
	*l.order(i) = b.order
	l.n++
	l.updateParents(i)
}

// remove deletes the bounds in [from, to).
func (l *bounds) remove(from, to int) {
	l.nodes = slices.Delete(l.nodes, from, to)
	for k := from; k < l.n; k++ {
		if next := k + to - from; next < l.n {
			*l.order(k) = *l.order(next)
		} else {
			*l.order(k) = maxOrder
		}
	}
	l.n -= to - from
	l.updateParents(from)
}

func (l *bounds) clear() { l.remove(0, l.n) }

// grow multiplies the capacity by eight.
func (l *bounds) grow() {
	old, leaves := l.octets, l.leaves()
	l.octets = make([]octet, 8*len(old)+1)
	for i := range l.octets {
		for k := range l.octets[i] {
			l.octets[i][k] = maxOrder
		}
	}
	copy(l.octets[l.leaves():], old[leaves:])
	l.updateParents(0)
}

// updateParents rebuilds the upper levels after the leaves from i on have changed.
func (l *bounds) updateParents(i int) {
	for from := l.leaves(); from > 0; from /= 8 {
		i /= 8
		for k := i; k < 7*from+1; k++ {
			l.octets[from/8+k/8][k%8] = l.octets[from+k][0]
		}
	}
}

// upTo returns the index of the last bound that sorts at or before the given position, or 0 if
// there is none. It compares eight bounds at a time without branches, because the branches would
// be unpredictable.
func (l *bounds) upTo(o order, node *berthv1.Node) int {
	i := 0
	for from := 0; from < len(l.octets); from = 8*from + 1 {
		i = 8*i + l.octets[from+i].upTo(o)
	}
	i = min(i, l.n-1)
	for i > 0 && *l.order(i) == o && l.nodes[i] != node && l.nodes[i].GetId() > node.GetId() {
		i--
	}
	return i
}

// upTo returns the index of the last order that sorts at or before o, or 0 if there is none.
func (e *octet) upTo(o order) int {
	return 7 - (o.before(&e[1]) + o.before(&e[2]) + o.before(&e[3]) + o.before(&e[4]) +
		o.before(&e[5]) + o.before(&e[6]) + o.before(&e[7]))
}

// before returns 1 if a sorts before b, and otherwise 0.
func (a order) before(b *order) int {
	_, less := bits.Sub64(a.hash, b.hash, 0)
	_, less = bits.Sub64(a.key, b.key, less)
	return int(less)
}
