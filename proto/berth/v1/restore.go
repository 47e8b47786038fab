package berthv1

import (
	"slices"
	"strconv"
	"strings"
)

// Instance returns the instance that a backup was taken from, or nil if the backup is malformed.
func (x *Backup) Instance() *RetainedDisk {
	// The VM's name is "namespace/job.group[0]/task". Job and group names may contain dots.
	namespace, rest, _ := strings.Cut(x.GetMachine(), "/")
	rest, hasTask := strings.CutSuffix(rest, "]/"+x.GetTask())
	at := strings.LastIndex(rest, "."+x.GetGroup()+"[")
	if !hasTask || at <= 0 {
		return nil
	}
	index, err := strconv.ParseUint(rest[at+len(x.GetGroup())+2:], 10, 32)
	if err != nil {
		return nil
	}
	return &RetainedDisk{Namespace: namespace, Job: rest[:at], Group: x.GetGroup(), Index: uint32(index)}
}

// VolumeDisk returns the entry of a disk that was a volume, or nil. The state volume has the name "".
func (x *Backup) VolumeDisk(name string) *BackupDisk {
	for _, f := range x.Files() {
		if f.GetName() == name && f.GetSettings() != nil {
			return f
		}
	}
	return nil
}

// Files returns all files of a backup: its disks, followed by its extras.
func (x *Backup) Files() []*BackupDisk { return slices.Concat(x.GetDisks(), x.GetExtras()) }

// AppliesTo reports whether a is the allocation that starts with the restored disks: the first one
// of its instance since the restore. Later allocations inherit the disks as usual.
func (x *DiskRestore) AppliesTo(a *Alloc) bool {
	first := a.GetPreviousAlloc() == "" || slices.Contains(x.GetReplacedAllocs(), a.GetPreviousAlloc())
	return x != nil && first && a.GetGroup() == x.GetGroup() && a.GetIndex() == x.GetIndex()
}

// DiskNames returns the names of a task's persistent disks or, if task is empty, of all the group's.
func (g *Group) DiskNames(task string) (names []string) {
	for _, d := range g.PersistentDisks() {
		if task == "" || d.Task == task {
			names = append(names, d.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// TaskNamed returns the group's task with the given name, or nil.
func (g *Group) TaskNamed(name string) *Task {
	if i := slices.IndexFunc(g.GetTasks(), func(t *Task) bool { return t.GetName() == name }); i >= 0 {
		return g.GetTasks()[i]
	}
	return nil
}

// Unfinished reports whether x, which may be nil, describes a restore that is in progress or is waiting.
func (x *RestoreStatus) Unfinished() bool {
	return x != nil && x.GetPhase() != RestoreStatus_incomplete && x.GetPhase() != RestoreStatus_failed
}

// Incomplete reports whether x, which may be nil, describes volumes that were left partly written.
func (x *RestoreStatus) Incomplete() bool { return x.GetPhase() == RestoreStatus_incomplete }

// TargetPlacePrefix precedes the name of a backup_target resource in the place of a VM backup.
const TargetPlacePrefix = "target:"
