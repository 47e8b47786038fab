package jobspec

import (
	"slices"
	"strconv"
	"strings"

	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/jobspec/cron"
	"github.com/berthd/berth/jobspec/internal/syntax"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// maxInstanceVolumes limits the instances of a group with per_instance volumes, which are placed one by one.
const maxInstanceVolumes = 1000

// diskOn returns a VM disk of the group that uses the volume block with this label, or nil.
func diskOn(g *berthv1.Group, label string) *berthv1.QemuDisk {
	for _, t := range g.GetTasks() {
		if len(t.VolumeDisks()) == 0 {
			continue
		}
		config, _ := configOf(t).(*berthv1.QemuConfig)
		for _, d := range config.GetDisks() {
			if d.GetVolume() == label {
				return d
			}
		}
	}
	return nil
}

func isMounted(g *berthv1.Group, label string) bool {
	return slices.ContainsFunc(g.GetTasks(), func(t *berthv1.Task) bool {
		return slices.ContainsFunc(t.GetVolumeMounts(), func(m *berthv1.VolumeMount) bool { return m.GetVolume() == label })
	})
}

func volumeBlock(g *berthv1.Group, label string) *berthv1.VolumeRequest {
	if i := slices.IndexFunc(g.GetVolumes(), func(v *berthv1.VolumeRequest) bool { return v.GetName() == label }); i >= 0 {
		return g.GetVolumes()[i]
	}
	return nil
}

// diskVolumeDefaults adds the volume blocks that VM disks imply, and makes their new volumes disks.
func diskVolumeDefaults(g *berthv1.Group) {
	for _, t := range g.GetTasks() {
		for _, d := range t.VMVolumes() {
			switch v := volumeBlock(g, d.Volume); {
			case v.GetPerInstance() != nil:
				v.PerInstance.Content = "disk"
			case v == nil && diskOn(g, d.Volume).GetReadOnly():
				g.Volumes = append(g.Volumes, &berthv1.VolumeRequest{Name: d.Volume, Access: berthv1.AccessReadOnly})
			case v == nil:
				g.Volumes = append(g.Volumes, &berthv1.VolumeRequest{Name: d.Volume})
			}
		}
	}
}

// diskVolumes checks the volumes of a group's VM disks. claimed maps each claimed volume to its label.
func (c *checker) diskVolumes(g *berthv1.Group, claimed map[string]string, at string) {
	users := map[string]string{}
	for i, key := range elementKeysOf(g, "tasks") {
		t := g.GetTasks()[i]
		for _, d := range t.VMVolumes() {
			v, field := volumeBlock(g, d.Volume), at+".tasks["+key+"].config.disks["+d.Name+"].volume"
			isState := d.Name == "" && d.Volume == t.StateVolume()
			if isState {
				field = at + ".tasks[" + key + "].config.state_volume"
			}
			implied := &berthv1.VolumeRequest{Name: d.Volume}
			switch other := claimed[implied.Grant("any").Describe()]; {
			case isState && diskOn(g, d.Volume) != nil:
				c.add(field, "use a volume of its own", "volume %q is also a disk", syntax.Clip(d.Volume))
			case isState && v.GetPerInstance().GetSizeMib() > 0 && v.GetPerInstance().GetSizeMib() < berthv1.StateVolumeMiB:
				c.add(field, "", "volume %q needs at least %d MiB", syntax.Clip(d.Volume), berthv1.StateVolumeMiB)
			case isState && v.GetAccess() == berthv1.AccessReadOnly:
				c.add(field, `use "single-writer"`, "volume %q has read-only access", syntax.Clip(d.Volume))
			case users[d.Volume] != "" && users[d.Volume] != t.GetName():
				c.add(field, "", "task %q already uses volume %q as a disk", users[d.Volume], syntax.Clip(d.Volume))
			case v == nil && other != "":
				c.add(field, "use the label "+other, "the volume block %q already claims volume %s", other, syntax.Clip(d.Volume))
			case v == nil:
				c.name(d.Volume, "volume", field)
			case v.GetType() == berthv1.VolumeHost:
				c.add(field, "use a volume in a pool", "a host volume cannot be a disk")
			case isMounted(g, d.Volume):
				c.add(field, "use two volumes", "volume %q cannot be both a disk and a mounted filesystem", d.Volume)
			case v.GetAccess() == berthv1.AccessShared:
				c.add(field, `use "single-writer" or "read-only"`, "a disk cannot have shared access")
			case v.GetAccess() == berthv1.AccessReadOnly && !diskOn(g, d.Volume).GetReadOnly():
				c.add(field, "set read_only on the disk", "volume %q has read-only access", d.Volume)
			}
			users[d.Volume] = t.GetName()
		}
	}
}

// instanceVolume returns the per_instance block through which an instance also claims the volume of v, but
// with another access, and that instance's index. It returns nil if there is none.
func instanceVolume(job *berthv1.Job, g *berthv1.Group, v *berthv1.VolumeRequest) (*berthv1.VolumeRequest, uint64) {
	claim, size := v.Grant(""), uint64(max(1, g.GetCount(), highestCount(g)))+uint64(job.StandbyOf(g))
	for _, other := range g.GetVolumes() {
		if own := other.Grant(""); other.GetPerInstance() != nil && v.GetType() != berthv1.VolumeHost && own.GetAccess() != claim.GetAccess() {
			suffix, ok := strings.CutPrefix(claim.GetName(), own.GetName()+"-")
			if index, err := strconv.ParseUint(suffix, 10, 32); ok && err == nil && index < size && strconv.FormatUint(index, 10) == suffix {
				return other, index
			}
		}
	}
	return nil, 0
}

// perInstance checks a volume block that creates a volume for each instance.
func (c *checker) perInstance(job *berthv1.Job, g *berthv1.Group, v *berthv1.VolumeRequest, at string) {
	spec, source := v.GetPerInstance(), v.Grant("").GetName()
	if err := storagekind.CheckVolumeSpec(spec); err != nil {
		c.add(at+"."+err.Field, err.Remedy, "%s", err.Reason)
	}
	for _, s := range [][2]string{{"snapshot", spec.GetSnapshot().GetSchedule()}, {"backup", spec.GetBackup().GetSchedule()}} {
		if err := cron.Check(s[1]); s[1] != "" && err != nil {
			c.add(at+"."+s[0]+".schedule", `use a cron expression such as "0 2 * * *"`, "invalid schedule %q: %v", syntax.Clip(s[1]), err)
		}
	}
	shared := slices.ContainsFunc(job.GetGroups()[:max(slices.Index(job.GetGroups(), g), 0)], func(other *berthv1.Group) bool {
		return slices.ContainsFunc(other.GetVolumes(), func(o *berthv1.VolumeRequest) bool {
			return o.GetPerInstance() != nil && o.Grant("").GetName() == source
		})
	})
	switch disk := spec.GetContent() == "disk" || spec.GetImage() != ""; {
	case v.GetType() == berthv1.VolumeHost:
		c.add(at, "remove the type", "a host volume cannot be created per instance")
	case spec.GetShared():
		c.add(at+".shared", "create one shared volume, and give each instance a subpath", "the volume of one instance cannot be shared")
	case runsOnEveryNode(job.GetType()) || job.GetGang() || g.GetGang():
		c.add(at, "use a host volume", "the instances of a gang or a system job cannot have volumes of their own")
	case spec.GetSizeMib() == 0 && spec.GetClone() == "":
		c.add(at+".size_mib", `set size, such as "10GiB"`, "the volume has no size")
	case !berthv1.ValidVolumeName(source + "-999"):
		c.add(at, "set a shorter source", "%q is too long for the names of the instances' volumes", syntax.Clip(source))
	case max(g.GetCount(), highestCount(g)) > maxInstanceVolumes:
		c.add(at, "", "a group with per_instance volumes can have at most %d instances", maxInstanceVolumes)
	case shared:
		c.add(at, "set another source", "another group also creates the volumes %s-INDEX", source)
	case disk && isMounted(g, v.GetName()):
		c.add(at+".content", "use it in a VM's disk block", "a disk cannot be mounted")
	case diskOn(g, v.GetName()) != nil && (spec.GetContent() == "filesystem" || spec.GetOwner()+spec.GetMode() != ""):
		c.add(at+".content", "remove content, owner and mode", "a VM's disk is not a filesystem")
	}
}
