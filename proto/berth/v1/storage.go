package berthv1

import "slices"

// LocalStorage is how a disk names its node's own storage, where its machine names another.
const LocalStorage = "local"

// StorageOf is the shared storage that a disk of the machine lies on; "": it lies on its node.
func (x *QemuConfig) StorageOf(d *QemuDisk) string { return storageOf(x.GetStorage(), d.GetStorage()) }

func storageOf(machine, disk string) string {
	if disk != "" {
		machine = disk
	}
	if machine == LocalStorage {
		return ""
	}
	return machine
}

// SharedStorage is the storage that the task shares with other nodes; "": none.
func (x *Task) SharedStorage() string {
	for _, d := range x.traits().disks(x) {
		if d.Storage != "" {
			return d.Storage
		}
	}
	return ""
}

// Leased says that all that the group keeps lies on shared storage. There it is used under a
// lease, so an instance never runs twice, whatever nodes and servers know of each other.
func (g *Group) Leased() bool {
	return len(g.GetTasks()) > 0 && !slices.ContainsFunc(g.GetTasks(), func(t *Task) bool {
		disks := t.traits().disks(t)
		return len(disks) == 0 || slices.ContainsFunc(disks, func(d PersistentDisk) bool { return d.Storage == "" })
	})
}
