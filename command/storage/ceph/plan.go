package ceph

import (
	"cmp"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// plan adds disks to a spec.
type plan struct {
	spec   *berthv1.Ceph
	status *berthv1.CephStatus
	// fsid is the cluster that the hosts may already belong to.
	fsid string
	// targets are HOST or HOST:DISK; none selects every host. wipes are HOST:DISK.
	targets, wipes []string

	added []choice
}

// choice is a disk that the plan adds or wipes.
type choice struct {
	host *berthv1.HostDisks
	disk *berthv1.HostDisk
	wipe bool
}

// names reports whether text is HOST:DISK for the disk, by its name or its device.
func names(text string, h *berthv1.HostDisks, d *berthv1.HostDisk) bool {
	host, disk, _ := strings.Cut(text, ":")
	return host == h.GetNodeName() && (disk == d.GetName() || disk == d.GetDevice())
}

// choose selects the disks. A disk that is named must be usable. Others are skipped unless they are empty.
func (p *plan) choose(hosts []*berthv1.HostDisks) error {
	unmatched := slices.Concat(p.targets, p.wipes)
	for _, h := range hosts {
		why := cmp.Or(obstacle(h, p.fsid), p.namesake(h))
		if why == "" {
			unmatched = slices.DeleteFunc(unmatched, func(text string) bool { return text == h.GetNodeName() })
		} else if i := slices.IndexFunc(unmatched, func(text string) bool { return strings.HasPrefix(text+":", h.GetNodeName()+":") }); i >= 0 && len(sameName(hosts, h)) == 1 {
			return problem.New(problem.Conflict, "", "cannot use host %s: %s", h.GetNodeName(), why)
		}
		if why != "" {
			continue
		}
		for _, d := range h.GetDisks() {
			isDisk := func(text string) bool { return names(text, h, d) }
			wipe, named := slices.ContainsFunc(p.wipes, isDisk), slices.ContainsFunc(p.targets, isDisk)
			if unmatched = slices.DeleteFunc(unmatched, isDisk); wipe || named || len(p.targets) == 0 || slices.Contains(p.targets, h.GetNodeName()) {
				if err := p.consider(h, d, wipe, named || wipe); err != nil {
					return err
				}
			}
		}
	}
	if len(unmatched) > 0 {
		return problem.New(problem.NotFound, "", "no usable host or disk is named %q", unmatched[0]).WithRemedy("use HOST or HOST:DISK from berth storage disks")
	}
	return nil
}

func sameName(hosts []*berthv1.HostDisks, h *berthv1.HostDisks) []*berthv1.HostDisks {
	return slices.DeleteFunc(slices.Clone(hosts), func(other *berthv1.HostDisks) bool { return other.GetNodeName() != h.GetNodeName() })
}

// namesake returns a message if the cluster has a host of this name on another node.
func (p *plan) namesake(h *berthv1.HostDisks) string {
	for _, known := range p.status.GetHosts() {
		if known.GetName() == h.GetNodeName() && cmp.Or(known.GetNodeId(), h.GetNodeId()) != h.GetNodeId() {
			return "an earlier node of this name belongs to the cluster; first run berth storage remove " + h.GetNodeName()
		}
	}
	return ""
}

func (p *plan) consider(h *berthv1.HostDisks, d *berthv1.HostDisk, wipe, explicit bool) error {
	host, name := cmp.Or(h.GetCephHost(), h.GetNodeName()), cmp.Or(d.GetDeclaredAs(), d.GetName())
	known := p.known(host, name)
	refuse := func(why string) error {
		if !explicit {
			return nil
		}
		return problem.New(problem.Conflict, "", "cannot use disk %s:%s: %s", h.GetNodeName(), d.GetName(), why)
	}
	switch {
	case d.GetDeclaredAs() != "" && known.GetRemoving() && !explicit: // naming the disk cancels its removal
		return nil
	case d.GetDeclaredAs() != "": // also after -wipe, so that the command can be repeated
		wipe = false
	case d.GetUnusable() != "":
		return refuse(d.GetUnusable())
	case known.GetOsd() != "":
		return refuse("an earlier disk of this name belongs to the cluster; first run berth storage remove " + host + ":" + name)
	case d.GetContent() != "" && !wipe:
		return refuse(stateOf(d) + "; to erase it, add -wipe " + h.GetNodeName() + ":" + d.GetName())
	}
	i := slices.IndexFunc(p.spec.GetHosts(), func(h *berthv1.CephHost) bool { return h.GetName() == host })
	if i < 0 {
		i, p.spec.Hosts = len(p.spec.GetHosts()), append(p.spec.Hosts, &berthv1.CephHost{Name: host})
	}
	declared := p.spec.GetHosts()[i]
	wipe, isNew := wipe && d.GetContent() != "", !slices.Contains(declared.GetDisks(), name)
	if isNew {
		declared.Disks = append(declared.Disks, name)
	}
	if isNew || wipe {
		p.added = append(p.added, choice{h, d, wipe})
	}
	return nil
}

// known returns the status of a disk, or nil.
func (p *plan) known(host, name string) *berthv1.CephDiskStatus {
	for _, h := range p.status.GetHosts() {
		for _, d := range h.GetDisks() {
			if h.GetName() == host && d.GetName() == name {
				return d
			}
		}
	}
	return nil
}

// action returns what the plan does with a disk, to follow its state.
func (p *plan) action(d *berthv1.HostDisk) string {
	switch i := slices.IndexFunc(p.added, func(c choice) bool { return c.disk == d }); {
	case i >= 0 && p.added[i].wipe:
		return "; TO BE ERASED"
	case i < 0 && d.GetDeclaredAs() == "":
		return "; skipped"
	}
	return ""
}

// copies returns the number of copies that the cluster will have.
func (p *plan) copies() uint32 {
	return max(p.status.GetCopies(), uint32(min(len(p.spec.GetHosts()), storagekind.CephCopies)))
}
