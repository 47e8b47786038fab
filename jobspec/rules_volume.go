package jobspec

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/berthd/berth/jobspec/internal/syntax"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// volumes checks a group's volumes and the mounts of its tasks.
func (c *checker) volumes(job *berthv1.Job, g *berthv1.Group, at string) {
	var labels []string
	claimed := map[string]string{}
	for i, key := range elementKeysOf(g, "volumes") {
		v, at := g.GetVolumes()[i], at+".volumes["+key+"]"
		c.name(v.GetName(), "volume", at+".name")
		c.name(v.GetSource(), "source", at+".source")
		source := v.Grant("any").Describe()
		if other, ok := claimed[source]; ok && other != v.GetName() {
			c.add(at+".source", "claim the volume once and mount it twice", "%q and %q both claim %s", other, v.GetName(), syntax.Clip(source))
		}
		claimed[source], labels = v.GetName(), append(labels, v.GetName())
		if v.GetPerInstance() != nil {
			c.perInstance(job, g, v, at+".per_instance")
		} else if other, index := instanceVolume(job, g, v); other != nil {
			c.add(at+".source", "use another source, or claim the volume once and mount it twice",
				"%q and instance %d's %q both claim %s", v.GetName(), index, other.GetName(), syntax.Clip(source))
		}
	}
	c.diskVolumes(g, claimed, at)
	for i, key := range elementKeysOf(g, "tasks") {
		c.volumeMounts(g, g.GetTasks()[i], labels, at+".tasks["+key+"]")
	}
}

func (c *checker) volumeMounts(g *berthv1.Group, t *berthv1.Task, labels []string, at string) {
	used := map[string]bool{}
	for i, key := range elementKeysOf(t, "volume_mounts") {
		m, at := t.GetVolumeMounts()[i], at+".volume_mounts["+key+"]"
		if remedy := driverRules[t.GetDriver()].volumeRemedy; remedy != "" {
			c.add(at, remedy, "driver %q cannot mount volumes", t.GetDriver())
		}
		c.name(m.GetScratch(), "scratch directory", at+".scratch")
		switch {
		case (m.GetVolume() == "") == (m.GetScratch() == ""):
			c.add(at+".volume", "", "a volume_mount needs exactly one of volume and scratch")
		case m.GetScratch() != "" && m.GetPopulate():
			c.add(at+".populate", "use a named volume", "a scratch directory cannot be populated")
		}
		if m.GetVolume() != "" && !slices.Contains(labels, m.GetVolume()) {
			c.add(at+".volume", "add a volume block with this label to the group", "the group has no volume %q", syntax.Clip(m.GetVolume()))
		}
		destination := path.Clean(m.GetDestination())
		switch {
		case m.GetDestination() == "": // reported as missing
		case destination == "/" || strings.Contains(destination, "\x00") || !path.IsAbs(destination) && !strings.HasPrefix(destination, "${"):
			c.add(at+".destination", `use an absolute path such as "/data"`, "invalid mount point %q", syntax.Clip(m.GetDestination()))
		case used[destination]:
			c.add(at+".destination", "", "two volumes are mounted at %q", syntax.Clip(destination))
		}
		used[destination] = true
		if p := m.GetSubpath(); path.IsAbs(p) || slices.Contains(strings.Split(p, "/"), "..") || strings.Contains(p, "\x00") {
			c.add(at+".subpath", `use a relative path such as "db"`, "subpath %q is outside the volume", syntax.Clip(p))
		}
		if i := slices.Index(labels, m.GetVolume()); i >= 0 && m.GetPopulate() {
			c.populate(g.GetVolumes()[i], t, at+".populate")
		}
	}
}

func (c *checker) populate(v *berthv1.VolumeRequest, t *berthv1.Task, at string) {
	switch {
	case t.GetDriver() != "container":
		c.add(at, "", "populate needs the container driver, because it copies from an image")
	case v.GetType() == berthv1.VolumeHost:
		c.add(at, "use a named volume", "a host volume cannot be populated")
	case v.GetAccess() == berthv1.AccessReadOnly:
		c.add(at, "claim the volume for writing, and set read_only on the mount", "a volume with read-only access cannot be populated")
	}
}

// mounts checks the volumes that a VM gets through virtiofs.
func (m *vmChecker) mounts() {
	tags := map[string]string{}
	for i, key := range elementKeysOf(m.task, "volume_mounts") {
		mount, at := m.task.GetVolumeMounts()[i], m.path+".volume_mounts["+key+"]"
		destination := path.Clean(mount.GetDestination())
		tag := berthv1.MountTag(destination)
		switch {
		case mount.GetScratch() != "":
			m.add(at+".scratch", "use a shared volume", "a VM cannot mount a scratch directory")
		case m.config.GetMachine() == "microvm":
			m.add(at, `use machine = "q35"`, "a microvm cannot mount volumes")
		case isInterpolated(destination): // the driver checks the result
		case len(tag) > berthv1.MaxMountTag:
			m.add(at+".destination", "use a shorter path", "the virtiofs tag %q is longer than %d bytes", syntax.Clip(tag), berthv1.MaxMountTag)
		case tags[tag] != "" && tags[tag] != destination:
			m.add(at+".destination", "use another path", "%q and %q have the same virtiofs tag", tags[tag], destination)
		}
		tags[tag] = destination
	}
}

// guestMountWarnings names the mounts of a VM that cloud-init does not perform.
func guestMountWarnings(t *berthv1.Task) (warnings []string) {
	config, _ := configOf(t).(*berthv1.QemuConfig)
	if config.GetCloudInit() != nil && config.GetCloudInit().GetVendorData() == "" {
		return nil
	}
	for _, m := range t.GetVolumeMounts() {
		warnings = append(warnings, fmt.Sprintf("without Berth's cloud-init vendor data, the guest must mount volume %q itself: mount -t virtiofs %s %s",
			m.GetVolume(), berthv1.MountTag(m.GetDestination()), m.GetDestination()))
	}
	return warnings
}

func volumeWarnings(job *berthv1.Job, g *berthv1.Group, where string, warn func(string, ...any)) {
	update := g.GetUpdate()
	if update == nil {
		update = job.GetUpdate()
	}
	for _, v := range g.GetVolumes() {
		isState := slices.ContainsFunc(g.GetTasks(), func(t *berthv1.Task) bool { return t.StateVolume() == v.GetName() })
		if !isMounted(g, v.GetName()) && diskOn(g, v.GetName()) == nil && !isState {
			warn("%s: volume %q is claimed, but no task has a volume_mount for it", where, v.GetName())
		}
		if v.GetType() == berthv1.VolumeHost || v.Grant("").GetAccess() != berthv1.AccessSingleWriter {
			continue
		}
		if reachableCount(g) > 1 && v.GetPerInstance() == nil {
			warn(`%s: volume %q has a single writer, so only 1 of %d instances can run; set access = "shared" to allow more`, where, v.GetName(), reachableCount(g))
		}
		if strings.Trim(update.GetCanary(), "0%") != "" {
			warn("%s: volume %q has a single writer, so a canary cannot start while the old instance runs", where, v.GetName())
		}
	}
}
