package ceph

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/storage/storagekind"
)

const (
	rackRule = "berth_racks"
	// nooutKey starts the key, in Ceph's own store, that marks a host's flag as Berth's.
	nooutKey = "berth/noout/"
)

// rackName returns Ceph's name of a rack. Racks and hosts share their names, and no host's starts with "_".
func rackName(rack string) string { return "_" + rack }

// rackLocation returns the place of a rack's hosts. rack may be empty.
func rackLocation(rack string) string {
	if rack == "" {
		return "root=default"
	}
	return "root=default rack=" + rackName(rack)
}

// crushMap is the output of ceph osd crush dump.
type crushMap struct {
	Buckets []struct {
		ID    int
		Name  string
		Type  string `json:"type_name"`
		Items []struct{ ID int }
	}
	Rules []struct {
		ID   int    `json:"rule_id"`
		Name string `json:"rule_name"`
	}
}

// racks returns Ceph's name of the rack, or "", of each host that has an OSD.
func (m *crushMap) racks() map[string]string {
	parents, racks := map[int]string{}, map[string]string{}
	for _, b := range m.Buckets {
		for _, item := range b.Items {
			if b.Type == "rack" {
				parents[item.ID] = b.Name
			}
		}
	}
	for _, b := range m.Buckets {
		if b.Type == "host" && len(b.Items) > 0 && !strings.Contains(b.Name, "~") { // each device class has a copy of the tree
			racks[b.Name] = parents[b.ID]
		}
	}
	return racks
}

// placementCommands returns the commands that make the pools spread their copies over the hosts' racks, or over
// hosts if there are no racks. It also reports whether they are then spread over racks.
func placementCommands(crush *crushMap, pools []poolEntry, racks map[string]string) (commands []string, acrossRacks bool) {
	placed, hostRule, rackID := crush.racks(), "", -1
	for _, r := range crush.Rules {
		if r.ID == 0 {
			hostRule = r.Name
		} else if r.Name == rackRule {
			rackID = r.ID
		}
	}
	for _, host := range slices.Sorted(maps.Keys(placed)) {
		if rack := racks[host]; rack != "" && placed[host] != rackName(rack) {
			commands, placed[host] = append(commands, "osd crush move "+host+" "+rackLocation(rack)), rackName(rack)
		}
	}
	// The rule would drop the copies on a host without a rack, and those that have no rack of their own.
	names := slices.Compact(slices.Sorted(maps.Values(placed)))
	begun := slices.ContainsFunc(pools, func(p poolEntry) bool { return p.Name == storagekind.CephPool && p.Rule == rackID })
	acrossRacks = len(racks) > 0 && (begun || len(names) >= storagekind.CephCopies && names[0] != "")
	if acrossRacks && rackID < 0 {
		commands = append(commands, "osd crush rule create-replicated "+rackRule+" default rack")
	}
	for _, p := range pools {
		switch {
		case !p.isOwn():
		case acrossRacks && p.Rule != rackID:
			commands = append(commands, "osd pool set "+p.Name+" crush_rule "+rackRule)
		case !acrossRacks && p.Rule == rackID:
			commands = append(commands, "osd pool set "+p.Name+" crush_rule "+hostRule)
		}
	}
	return commands, acrossRacks
}

// spread applies the failure domain, and reports whether the copies are spread over racks.
func (c client) spread(ctx context.Context, osds *osdMap, racks map[string]string) (bool, error) {
	if osds.copies() == 0 || len(racks) == 0 && !slices.ContainsFunc(osds.Pools, func(p poolEntry) bool { return p.Rule != 0 }) {
		return false, nil
	}
	var crush crushMap
	if err := c.query(ctx, &crush, "osd", "crush", "dump"); err != nil {
		return false, err
	}
	commands, acrossRacks := placementCommands(&crush, osds.Pools, racks)
	err := c.do(ctx, commands...)
	return acrossRacks && err == nil, err
}

// setNoout sets the flag noout on hosts, and returns all hosts that have it. Ceph records which flags are Berth's,
// so they are cleared after any crash or restore, and those of an administrator stay.
func (c client) setNoout(ctx context.Context, osds *osdMap, hosts []string) (flagged []string, _ error) {
	for host, flags := range osds.NodeFlags {
		if slices.Contains(flags, "noout") {
			flagged = append(flagged, host)
		}
	}
	for _, host := range hosts {
		if !slices.Contains(flagged, host) {
			if err := c.do(ctx, "config-key set "+nooutKey+host+" true", "osd set-group noout "+host); err != nil {
				return flagged, err
			}
			flagged = append(flagged, host)
		}
	}
	var marks map[string]string
	if err := c.query(ctx, &marks, "config-key", "dump", nooutKey); err != nil {
		return flagged, err
	}
	for _, key := range slices.Sorted(maps.Keys(marks)) { // after a crash, a mark may have no flag
		host := strings.TrimPrefix(key, nooutKey)
		if slices.Contains(hosts, host) {
			continue
		}
		if i := slices.Index(flagged, host); i >= 0 {
			if err := c.do(ctx, "osd unset-group noout "+host); err != nil {
				return flagged, err
			}
			flagged = slices.Delete(flagged, i, i+1)
		}
		if err := c.do(ctx, "config-key rm "+key); err != nil {
			return flagged, err
		}
	}
	return flagged, nil
}
