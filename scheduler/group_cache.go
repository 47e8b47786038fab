package scheduler

import "github.com/berthd/berth/scheduler/internal/index"

// cachedGroup saves repeated lookups for a group that is placed often. Every field is validated
// before use.
type cachedGroup struct {
	g      *Group
	view   *staticView
	own    *instances
	scores *domainScores
	hint   index.Hint
}

// groupCache is a two-way set-associative cache, keyed by Group.hash. It doubles in size when
// evictions are frequent, up to maxCachedGroups entries.
type groupCache struct {
	table     []cachedGroup // its length is a power of two
	evictions int
}

const maxCachedGroups = 4096

// cacheEntry returns a group's cache entry, which is valid until the next call.
func (f *Fleet) cacheEntry(g *Group) *cachedGroup {
	t := &f.groupCache
	if t.evictions >= len(t.table) && len(t.table) < maxCachedGroups {
		t.table, t.evictions = make([]cachedGroup, max(16, 2*len(t.table))), 0
	}
	pair := t.table[g.hash&uint64(len(t.table)-2):][:2]
	switch g {
	case pair[0].g:
	case pair[1].g:
		return &pair[1]
	default:
		if pair[1].g != nil {
			t.evictions++
		}
		pair[0], pair[1] = cachedGroup{g: g}, pair[0]
	}
	return &pair[0]
}

// viewIn returns the current view of the group's static checks.
func (k *cachedGroup) viewIn(f *Fleet) *staticView {
	if k.view == nil {
		g := k.g
		*k = cachedGroup{g: g, view: f.static(&g.checks)} // f.static may have cleared the cache
	}
	f.refresh(k.view)
	return k.view
}

// instancesIn returns the group's instances, or nil if it has none.
func (k *cachedGroup) instancesIn(f *Fleet) *instances {
	if k.own == nil || k.own.key != k.g.Key {
		k.own = f.groups[k.g.Key]
	}
	return k.own
}
