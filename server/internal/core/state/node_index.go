package state

import (
	"cmp"
	"iter"
	"math"
	"net/netip"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// nodeProperty selects a part of nodesByProperty.
type nodeProperty uint8

const (
	propertyName nodeProperty = iota
	propertyAddress
	propertyPool
	propertyRetainedDisks
	propertyConditions
)

// nodeKey files a node under a property. It holds only the ID, so most changes of a node leave the index alone.
type nodeKey struct {
	property nodeProperty
	value    string
	rank     uint64
	id       string
}

var nodesByProperty = newIndex(func(a, b nodeKey) int {
	if a.property != b.property {
		return cmp.Compare(a.property, b.property)
	}
	if a.value != b.value {
		return cmp.Compare(a.value, b.value)
	}
	return cmp.Or(cmp.Compare(a.rank, b.rank), cmp.Compare(a.id, b.id))
})

// keysOfNode returns the entries of a node, which may be nil.
func keysOfNode(n *berthv1.Node) (keys []nodeKey) {
	if n == nil {
		return nil
	}
	add := func(p nodeProperty, value string, rank uint64) {
		keys = append(keys, nodeKey{p, value, rank, n.GetId()})
	}
	add(propertyName, n.GetName(), 0)
	for _, text := range append([]string{n.GetAddress()}, n.GetHostAddresses()...) {
		add(propertyAddress, canonicalAddress(text), 0)
	}
	for i, p := range n.GetStoragePools() {
		repeated := slices.ContainsFunc(n.GetStoragePools()[:i], func(q *berthv1.NodePool) bool { return q.GetName() == p.GetName() })
		if !repeated && n.GetStatus() != berthv1.Node_down && n.GetStatus() != berthv1.Node_disconnected {
			add(propertyPool, p.GetName(), math.MaxUint64-p.GetCapacityMib())
		}
	}
	if len(n.GetRetainedDisks()) > 0 {
		add(propertyRetainedDisks, "", 0)
	}
	if len(n.GetConditions()) > 0 {
		add(propertyConditions, "", 0)
	}
	return keys
}

func canonicalAddress(text string) string {
	if a, err := netip.ParseAddr(text); err == nil && a.Is6() {
		return a.String()
	}
	return text
}

// indexNode replaces a node in nodesByProperty. Either node may be nil.
func (tx *Tx) indexNode(before, after *berthv1.Node) {
	old, next := keysOfNode(before), keysOfNode(after)
	if slices.Equal(old, next) {
		return
	}
	for _, key := range old {
		nodesByProperty.in(tx.tables).Delete(key)
	}
	for _, key := range next {
		nodesByProperty.put(tx, key)
	}
}

// nodesWith iterates by rank and ID.
func (t *tables) nodesWith(p nodeProperty, value string) iter.Seq[*berthv1.Node] {
	return func(yield func(*berthv1.Node) bool) {
		nodesByProperty.in(t).Ascend(nodeKey{property: p, value: value})(func(k nodeKey) bool {
			return k.property == p && k.value == value && yield(t.Node(k.id))
		})
	}
}

// NodesByName iterates over the nodes with a name. Names are not guaranteed to be unique.
func (t *tables) NodesByName(name string) iter.Seq[*berthv1.Node] {
	return t.nodesWith(propertyName, name)
}

// NodesAt iterates by ID over the nodes that advertise an address or have it on an interface.
func (t *tables) NodesAt(address string) iter.Seq[*berthv1.Node] {
	return t.nodesWith(propertyAddress, canonicalAddress(address))
}

// NodesWithStoragePool iterates over the nodes that report on a pool and are neither down nor disconnected,
// from the largest reported capacity to the smallest.
func (t *tables) NodesWithStoragePool(pool string) iter.Seq[*berthv1.Node] {
	return t.nodesWith(propertyPool, pool)
}

// NodesWithRetainedDisks iterates by ID over the nodes that have a retained disk.
func (t *tables) NodesWithRetainedDisks() iter.Seq[*berthv1.Node] {
	return t.nodesWith(propertyRetainedDisks, "")
}

// HasNodeConditions reports whether any node has a condition.
func (t *tables) HasNodeConditions() bool {
	for range t.nodesWith(propertyConditions, "") {
		return true
	}
	return false
}
