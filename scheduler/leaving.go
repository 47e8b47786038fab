package scheduler

// hideLeaving excludes the instances that the ask replaces from the per-node counts, until
// restoreLeaving is called. It does nothing for groups with distinct_hosts or other constraints
// between instances, because old and new instances run concurrently for a while.
func (f *Fleet) hideLeaving(ask *Ask) {
	if len(ask.Leaving) == 0 || ask.Group.distinctHosts != noScope || len(ask.Group.limits) > 0 {
		return
	}
	own := f.groups[ask.Group.Key]
	for _, id := range ask.Leaving {
		if slot, ok := f.slots[id]; ok && own.at(slot) > 0 {
			own.add(f, slot, -1)
			f.scratch.leaving = append(f.scratch.leaving, slot)
		}
	}
}

// restoreLeaving reverts hideLeaving.
func (f *Fleet) restoreLeaving(ask *Ask) {
	for _, slot := range f.scratch.leaving {
		f.count(ask.Group.Key, slot, 1)
	}
	f.scratch.leaving = f.scratch.leaving[:0]
}
