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

func (qemuTraits) diskStorages(x *Task) (all []string) {
	config := x.GetConfig()
	root := text(config, "image") != "" // it has a disk though none is described
	for _, disk := range values(config, "disks", "disk") {
		root = root && text(disk.GetStructValue(), "name") != "root"
		all = append(all, storageOf(text(config, "storage"), text(disk.GetStructValue(), "storage")))
	}
	if root {
		all = append(all, storageOf(text(config, "storage"), ""))
	}
	return all
}

// SharedStorage is the storage that the task shares with other nodes; "": none.
func (x *Task) SharedStorage() string {
	for _, name := range x.traits().diskStorages(x) {
		if name != "" {
			return name
		}
	}
	return ""
}

// Leased says that all that the group keeps lies on shared storage. There it is used under a
// lease, so an instance never runs twice, whatever nodes and servers know of each other.
func (g *Group) Leased() bool {
	return len(g.GetTasks()) > 0 && !slices.ContainsFunc(g.GetTasks(), func(t *Task) bool {
		disks := t.traits().diskStorages(t)
		return len(disks) == 0 || slices.Contains(disks, "")
	})
}
