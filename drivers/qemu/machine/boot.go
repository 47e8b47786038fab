package machine

import (
	"cmp"
	"slices"
)

// bootOrder assigns boot indexes, starting at 1: first to devices with an explicit order, then by
// the config's order of device kinds.
func bootOrder(in *Input) map[string]int {
	type entry struct {
		id    string
		order uint32
	}
	var explicit []entry
	kinds := make(map[string][]string)
	add := func(kind, id string, order uint32) {
		if order != 0 {
			explicit = append(explicit, entry{id, order})
			return
		}
		kinds[kind] = append(kinds[kind], id)
	}
	for _, d := range in.Disks {
		add("disk", DiskID(d.Config.GetName()), d.Config.GetBootOrder())
	}
	for _, d := range in.Cdroms {
		add("cdrom", CdromID(d.Config.GetName()), d.Config.GetBootOrder())
	}
	for _, n := range in.Nics {
		add("network", NicID(n.Config.GetName()), n.Config.GetBootOrder())
	}
	slices.SortStableFunc(explicit, func(a, b entry) int { return cmp.Compare(a.order, b.order) })
	var ids []string
	for _, e := range explicit {
		ids = append(ids, e.id)
	}
	order := in.Config.GetBoot()
	if len(order) == 0 {
		order = []string{"disk", "cdrom", "network"}
	}
	for _, kind := range order {
		ids = append(ids, kinds[kind]...)
		delete(kinds, kind)
	}
	indexes := make(map[string]int, len(ids))
	for i, id := range ids {
		indexes[id] = i + 1
	}
	return indexes
}
