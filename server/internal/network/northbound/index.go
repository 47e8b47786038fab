package northbound

import (
	"maps"
	"reflect"
	"sync"

	"github.com/ovn-kubernetes/libovsdb/model"
)

// index tracks the owners and parents of the database's rows. It implements cache.EventHandler.
//
// Events arrive shortly after libovsdb's cache has changed. A transaction that was based on a stale
// index is harmless: every event passes its owner to changed, which has the owner compared again.
type index struct {
	cluster string
	changed func(owner)

	mu      sync.Mutex
	owners  map[string]owner             // by row
	owned   map[owner]map[string]string  // the tables of an owner's rows
	parents map[string]map[string]string // the tables of a row's parents
	members map[string]map[string]bool
}

func newIndex(cluster string, changed func(owner)) *index {
	return &index{
		cluster: cluster, changed: changed, owners: map[string]owner{}, owned: map[owner]map[string]string{},
		parents: map[string]map[string]string{}, members: map[string]map[string]bool{},
	}
}

// OnAdd implements cache.EventHandler.
func (x *index) OnAdd(table string, m model.Model) { x.OnUpdate(table, nil, m) }

// OnUpdate implements cache.EventHandler.
func (x *index) OnUpdate(table string, before, after model.Model) {
	x.mu.Lock()
	defer x.mu.Unlock()
	id := uuidOf(after)
	if before == nil || len(changedColumns(before, after)) > 0 {
		x.disown(id)
		if marks := *externalIDsOf(after); marks[markCluster] == x.cluster {
			o := parseOwner(marks[markOwner])
			x.owners[id] = o
			put(x.owned, o, id, table)
			x.changed(o)
		}
	}
	for _, c := range columnsOf[reflect.TypeOf(after)] {
		if c.member {
			for _, member := range c.of(after).Interface().([]string) {
				x.toggle(table, id, member)
			}
		}
	}
}

// OnDelete implements cache.EventHandler.
func (x *index) OnDelete(table string, m model.Model) {
	x.mu.Lock()
	defer x.mu.Unlock()
	id := uuidOf(m)
	x.disown(id)
	for member := range x.members[id] {
		x.toggle(table, id, member)
	}
}

func (x *index) disown(id string) {
	if o, ok := x.owners[id]; ok {
		delete(x.owners, id)
		remove(x.owned, o, id)
		x.changed(o)
	}
}

// toggle adds a member to a parent, or removes it if it is present.
func (x *index) toggle(table, parent, member string) {
	if x.members[parent][member] {
		remove(x.members, parent, member)
		remove(x.parents, member, parent)
	} else {
		put(x.members, parent, member, true)
		put(x.parents, member, parent, table)
	}
	if o, ok := x.owners[member]; ok {
		x.changed(o)
	}
}

// rowsOf returns the tables of an owner's rows by UUID.
func (x *index) rowsOf(o owner) map[string]string {
	x.mu.Lock()
	defer x.mu.Unlock()
	return maps.Clone(x.owned[o])
}

// parentsOf returns a row's parents by UUID. The owner of a foreign parent is empty.
func (x *index) parentsOf(id string) map[string]ref {
	x.mu.Lock()
	defer x.mu.Unlock()
	parents := map[string]ref{}
	for parent, table := range x.parents[id] {
		parents[parent] = ref{x.owners[parent], table, parent}
	}
	return parents
}

func (x *index) len() int {
	x.mu.Lock()
	defer x.mu.Unlock()
	return len(x.owners)
}

// put and remove change a map of maps that has no empty maps.
func put[K, L comparable, V any](m map[K]map[L]V, k K, l L, v V) {
	if m[k] == nil {
		m[k] = map[L]V{}
	}
	m[k][l] = v
}

func remove[K, L comparable, V any](m map[K]map[L]V, k K, l L) {
	if delete(m[k], l); len(m[k]) == 0 {
		delete(m, k)
	}
}
