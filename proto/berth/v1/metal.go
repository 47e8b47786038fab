package berthv1

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
)

// MetalDriver is the driver whose tasks are operating systems on bare-metal machines.
const MetalDriver = "metal"

type metalTraits struct{ defaultTraits }

func (metalTraits) newConfig() proto.Message { return &MetalConfig{} }

// disks reports a persistent root disk, so that each instance returns to the same machine.
func (metalTraits) disks(t *Task) []PersistentDisk {
	return []PersistentDisk{{Task: t.GetName(), Name: "root"}}
}

func (metalTraits) images(t *Task) (refs []ImageRef) {
	config := t.GetConfig()
	if text(config, "image") != "" {
		refs = append(refs, ImageRef{Field: "config.image", Value: config.GetFields()["image"], SetsArch: true})
	}
	netboot := config.GetFields()["netboot"].GetStructValue()
	for _, key := range []string{"kernel", "initrd"} {
		if text(netboot, key) != "" {
			refs = append(refs, ImageRef{Field: "config.netboot." + key, Value: netboot.GetFields()[key]})
		}
	}
	return refs
}

// MetalTask returns the group's task with the metal driver, or nil.
func (g *Group) MetalTask() *Task {
	for _, t := range g.GetTasks() {
		if t.GetDriver() == MetalDriver {
			return t
		}
	}
	return nil
}

// MetalConfig decodes the config of a canonical task with the metal driver.
func (x *Task) MetalConfig() (*MetalConfig, error) {
	config := &MetalConfig{}
	data, err := protojson.Marshal(x.GetConfig())
	if err == nil {
		err = protojson.Unmarshal(data, config)
	}
	return config, err
}

// Payload returns the image, or the kernel of a netboot.
func (x *MetalConfig) Payload() string { return cmp.Or(x.GetImage(), x.GetNetboot().GetKernel()) }

// SameSystem reports whether an operating system that was installed from the given image and
// generation satisfies the config. Digests are ignored: every submission resolves a name to its
// newest image, and that must not reinstall machines.
func (x *MetalConfig) SameSystem(image, generation string) bool {
	installed, _, _ := strings.Cut(image, "@")
	wanted, _, _ := strings.Cut(x.Payload(), "@")
	return installed == wanted && generation == x.GetGeneration()
}

// MayBeRoot reports whether a disk matches the root disk hints and is not in keep_disks.
func (x *MetalConfig) MayBeRoot(d *MachineDisk) bool {
	h, mib := x.GetRootDisk(), d.GetSizeBytes()>>20
	matches := func(want, have string) bool { return want == "" || want == have }
	return matches(h.GetSerial(), d.GetSerial()) && matches(strings.ToLower(h.GetWwn()), strings.ToLower(d.GetWwn())) && matches(h.GetType(), d.GetType()) &&
		(h.GetModel() == "" || MatchGlob(h.GetModel(), d.GetModel())) &&
		mib >= h.GetMinSizeMib() && (h.GetMaxSizeMib() == 0 || mib <= h.GetMaxSizeMib()) && !d.MatchesAny(x.GetKeepDisks())
}

// SelectRootDisk returns the disk that the hints select, independent of the order of disks.
func (x *MetalConfig) SelectRootDisk(disks []*MachineDisk) (*MachineDisk, error) {
	matches := slices.DeleteFunc(slices.Clone(disks), func(d *MachineDisk) bool { return !x.MayBeRoot(d) })
	sign := map[string]int{"smallest": 1, "largest": -1}[x.GetRootDisk().GetPick()]
	switch {
	case len(disks) == 0:
		return nil, errors.New("machine has no disk")
	case len(matches) == 0:
		return nil, errors.New("no disk outside keep_disks matches root_disk")
	case len(matches) > 1 && sign == 0:
		return nil, errors.New("several disks match root_disk: add hints or set pick")
	}
	return slices.MinFunc(matches, func(a, b *MachineDisk) int {
		return cmp.Or(sign*cmp.Compare(a.GetSizeBytes(), b.GetSizeBytes()), compareDisks(a, b))
	}), nil
}

// MachineNeed holds a group's requirements for a machine, other than resources and constraints. A
// nil MachineNeed accepts every node.
type MachineNeed struct {
	owner  string
	config *MetalConfig
}

// MachineNeedOf returns the requirements of a canonical group, or nil if it has no metal task.
func MachineNeedOf(job *Job, g *Group) *MachineNeed {
	task := g.MetalTask()
	if task == nil {
		return nil
	}
	config, _ := task.MetalConfig() // the deployment reports an invalid config
	owner := &MachineOwner{Namespace: job.GetNamespace(), Job: job.GetName(), Group: g.GetName()}
	return &MachineNeed{owner: owner.Key(), config: config}
}

// Key returns a string that is equal for requirements that accept the same nodes.
func (x *MachineNeed) Key() string {
	h := x.config.GetRootDisk()
	return fmt.Sprintf("%s %t %q %q %d %d", x.owner, x.config.GetImage() != "", x.config.GetKeepDisks(),
		[]string{h.GetSerial(), h.GetWwn(), h.GetModel(), h.GetType(), h.GetPick()}, h.GetMinSizeMib(), h.GetMaxSizeMib())
}

// Refuses returns why the group cannot use a node, or "". Root disk hints do not apply to machines
// that the group already owns, so that changing the hints never moves an instance away from its
// data.
func (x *MachineNeed) Refuses(n *Node) string {
	if x == nil {
		return ""
	}
	switch owner, why := n.GetAttributes()[MachineOwnerAttribute], n.GetAttributes()[MachineUnavailableAttribute]; {
	case !n.IsMachine():
		return "node is not a bare-metal machine"
	case why != "":
		return "machine " + why
	case owner != "" && owner != x.owner:
		return "machine holds the data of another job or group"
	case owner == "" && x.config.GetImage() != "":
		if _, err := x.config.SelectRootDisk(machineDisks(n)); err != nil {
			return err.Error()
		}
	}
	return ""
}

// Avoids reports whether a node is a second choice. Machines that the group already owns are
// preferred.
func (x *MachineNeed) Avoids(n *Node) bool {
	return x != nil && n.GetAttributes()[MachineOwnerAttribute] != x.owner
}
