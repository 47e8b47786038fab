package nomad

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/workload/convert/translate"
)

// mounts converts the volumes, mount blocks and tmpfs of a container's config n.
func (s *nomadScope) mounts(task *translate.Block, n *translate.Node) {
	b, driver := task.Section("config"), n.Get("volume_driver")
	for _, volume := range n.All(translate.ScalarNode, "volumes") {
		source, rest, _ := strings.Cut(s.interpolate(b, volume), ":")
		if !strings.Contains(rest, "/") && translate.VariableMark.MatchString(volume.Text()) {
			source, rest, _ = strings.Cut(s.inline(source+":"+rest), ":")
		}
		target, list, _ := strings.Cut(rest, ":")
		options := strings.FieldsFunc(list, func(r rune) bool { return r == ',' || r == ':' })
		if driver != nil && target != "" && !strings.Contains(source, "/") {
			s.namedVolume(task, volume, s.inline(source), target, slices.Contains(options, "ro")).SetExpr("populate", "true")
			continue
		}
		m := s.bind(task, volume, source, target, slices.Contains(options, "ro"))
		for _, option := range options {
			if option == "rslave" || option == "rshared" {
				s.Propagation(b, m, volume, option)
			} else if !slices.Contains([]string{"", "ro", "rw", "rprivate", "z", "Z"}, option) {
				s.Note(b, volume, "not converted: the option %s", option)
			}
		}
	}
	if driver != nil && s.str(driver) != "local" {
		s.Drop(b, driver, "volumes are directories on one node")
	}
	for _, mount := range n.Blocks("mount", "mounts") {
		s.mount(task, mount)
	}
	for _, tmpfs := range n.All(translate.ScalarNode, "tmpfs") {
		s.Tmpfs(b, tmpfs, tmpfs.Text())
	}
}

func (s *nomadScope) mount(task *translate.Block, n *translate.Node) {
	b := task.Section("config")
	target, source, readOnly := s.interpolate(b, n.Get("target")), s.interpolate(b, n.Get("source")), s.flag(n.Get("readonly"))
	for _, option := range n.All(translate.ScalarNode, "options") { // the containerd driver's mount options
		if text := s.str(option); text == "ro" {
			readOnly = true
		} else if !slices.Contains([]string{"rw", "bind", "rbind", "rprivate"}, text) {
			s.Note(b, option, "not converted: the option %s", text)
		}
	}
	switch kind := cmp.Or(s.str(n.Get("type")), "volume"); {
	case kind == "bind":
		s.Propagation(b, s.bind(task, n, source, target, readOnly), n, s.str(n.Block("bind_options").Get("propagation")))
	case kind == "tmpfs":
		bytes, _ := s.number(n.Block("tmpfs_options").Get("size"))
		mode, _ := s.number(n.Block("tmpfs_options").Get("mode"))
		translate.AddTmpfs(b, target, bytes, mode)
	case kind == "volume" && source != "" && target != "" && n.Peek("volume_options").Peek("driver_config") != nil && s.remoteMount(task, n, source, target, readOnly):
	case kind == "volume" && source != "" && target != "" && !strings.Contains(source, "${"):
		m := s.namedVolume(task, n, s.inline(source), target, readOnly)
		if !s.flag(n.Block("volume_options").Get("no_copy")) {
			m.SetExpr("populate", "true")
		}
	default:
		s.Drop(b, n, "for the mount at %s, use berth volume create with a volume block and volume_mount", target)
	}
}

// remoteMount converts a volume that Docker's local driver mounts from a server. It returns false for others.
func (s *nomadScope) remoteMount(task *translate.Block, n *translate.Node, source, target string, readOnly bool) bool {
	driver, options := n.Peek("volume_options").Peek("driver_config"), map[string]string{}
	if driver.Kind == translate.ListNode && len(driver.Children) == 1 {
		driver = driver.Children[0]
	}
	for _, option := range driver.Entries("options") {
		options[option.Name] = s.str(option)
	}
	if cmp.Or(s.str(driver.Peek("name")), "local") != "local" || !slices.Contains([]string{"nfs", "nfs4", "cifs"}, options["type"]) || options["device"] == "" {
		return false
	}
	n.Peek("volume_options").Ignore()
	name := translate.VolumeName(s.inline(source))
	if s.group.namedVolumes[name] == "" {
		b := s.group.out.Add("volume", s.group.volumeNames.Add(name))
		s.group.namedVolumes[name] = b.Label
		b.SetText("source", name)
		b.SetText("access", "shared")
		s.RemoteVolume(b, n, name, options["type"], options["o"], options["device"])
	}
	s.namedVolume(task, n, name, target, readOnly)
	return true
}

// namedVolume claims a named volume for the group, and returns its mount in the task.
func (s *nomadScope) namedVolume(task *translate.Block, n *translate.Node, name, target string, readOnly bool) *translate.Block {
	g, name := s.group, translate.VolumeName(name)
	if g.namedVolumes[name] == "" {
		b := g.out.Add("volume", g.volumeNames.Add(name))
		g.namedVolumes[name] = b.Label
		b.SetText("source", name)
		if s.hasOneInstance() && !g.hasCanaries {
			b.SetText("access", "single-writer")
		} else {
			b.SetText("access", "shared")
			s.Note(b, n, "a named volume is on one node, so all instances now run there and share it")
		}
		s.Once(translate.Step, b, n, "create the volume first: berth volume create %s", name)
	}
	m := task.Add("volume_mount", "")
	m.SetText("volume", g.namedVolumes[name])
	m.SetText("destination", translate.Absolute(target))
	if readOnly {
		m.SetExpr("read_only", "true")
	}
	return m
}

// isSticky reports whether the group asks to keep its data across allocations.
func (s *nomadScope) isSticky() bool {
	disk := s.group.node.Peek("ephemeral_disk")
	return s.flag(disk.Peek("sticky")) || s.flag(disk.Peek("migrate"))
}

// mentionsInGroup reports whether text occurs in any value of the group.
func (s *nomadScope) mentionsInGroup(text string) bool {
	return (&nomadScope{task: s.group.node}).mentions(text)
}

func (s *nomadScope) hasOneInstance() bool {
	return !s.runsOnEveryNode() && cmp.Or(s.withKnownValues(s.group.node.Peek("count").Text()), "1") == "1"
}

// bind converts a bind mount, whose source is on the host or relative to the task directory.
// It returns the mount block, which is detached from the output if the mount is not a bind mount.
func (s *nomadScope) bind(task *translate.Block, n *translate.Node, source, target string, readOnly bool) *translate.Block {
	b := task.Section("config")
	dir, name := taskPath(source)
	// An absolute source is on the host, even below /local, which is also the value of NOMAD_TASK_DIR.
	// Only a file that the job writes and names by such a variable is taken from the task's directory.
	written := cmp.Or(n.Peek("source"), n).Text()
	inTask := strings.HasPrefix(written, "${") && strings.HasPrefix(source+"/", "/"+dir+"/") &&
		(s.createsPath(s.task, dir, name) || s.groupCreatesPath(dir, name))
	switch {
	case source == "" || target == "":
		s.Drop(b, n, "a mount needs a source and a target")
	case s.IgnoreSocket && translate.RuntimeSocket.MatchString(source):
	case !inTask && (path.IsAbs(source) || translate.Absolute(source) == source):
		if !readOnly && !translate.RuntimeSocket.MatchString(source) {
			s.sharedData(b, n)
		}
		return s.HostMount(b, n, source, translate.Absolute(target), readOnly)
	case dir == "secrets":
		return translate.AddMount(b, path.Join("${BERTH_SECRETS_DIR}", name), translate.Absolute(target), readOnly)
	case dir == "local" && (name == "" || s.createsPath(s.task, dir, name)):
		return translate.AddMount(b, cmp.Or(name, "."), translate.Absolute(target), readOnly)
	case dir == "local" && !s.isSticky(): // Docker creates a missing directory
		m := translate.AddMount(b, name, translate.Absolute(target), readOnly)
		m.SetExpr("create", "true")
		return m
	case dir == "alloc" && name == "data" && translate.Absolute(target) == "/alloc/data", dir == "alloc" && name == "" && translate.Absolute(target) == "/alloc":
	case s.hasOneInstance() && !strings.Contains(name, "${") && !s.groupCreatesPath(dir, name):
		// Docker creates a missing directory, and can mount the allocation directory anywhere.
		owner := map[string]string{"local": s.task.Label, "alloc": "alloc"}[dir]
		m := s.namedVolume(task, n, s.job.Label+"-"+s.group.node.Label+"-"+owner, target, readOnly)
		m.SetText("subpath", name)
		kind := translate.KindIf(!s.isSticky() || s.mentionsInGroup("/"+path.Join(dir, name)+"/"))
		s.Remark(kind, m, n, "%s is now on a named volume, which outlives the allocation and is not visible in /%s", path.Join(dir, name), dir)
	case dir == "alloc":
		s.Drop(b, n, "the allocation directory is always at /alloc, and cannot be mounted at %s", target)
	default:
		m := translate.AddMount(b, name, translate.Absolute(target), readOnly)
		s.Note(m, n, "a template or an artifact must provide %s; Berth does not create it", name)
		return m
	}
	return &translate.Block{}
}

// sharedData adds a step for data that two instances of a service may write during an update.
// Nomad starts a replacement on the same node only after its predecessor has exited.
func (s *nomadScope) sharedData(b *translate.Block, n *translate.Node) {
	hasStaticPort := slices.ContainsFunc(s.group.out.Section("network").Children, func(port *translate.Block) bool { return port.Has("static") })
	if s.jobType == "service" && !hasStaticPort && !s.group.hasCanaries {
		s.Once(translate.Step, b, n, `an update starts the new instance while the old one stops; if they must not share this data, add stateful { order = "parallel" } to the group`)
	}
}

// createsPath reports whether a template or artifact of a task creates a path in dir.
func (s *nomadScope) createsPath(task *translate.Node, dir, name string) bool {
	return dir == "local" && task.Peek("artifact") != nil || slices.ContainsFunc(task.Blocks("template"), func(n *translate.Node) bool {
		d, file := taskPath(taskDirs.Replace(s.withKnownValues(n.Peek("destination").Text())))
		return d == dir && (name == "" || strings.HasPrefix(file+"/", name+"/"))
	})
}

var taskDirs = strings.NewReplacer("${NOMAD_TASK_DIR}", "local", "${NOMAD_ALLOC_DIR}", "alloc", "${NOMAD_SECRETS_DIR}", "secrets")

// groupCreatesPath reports whether any task's template writes to a path in the allocation directory.
func (s *nomadScope) groupCreatesPath(dir, name string) bool {
	return dir == "alloc" && slices.ContainsFunc(s.group.node.Blocks("task"), func(task *translate.Node) bool { return s.createsPath(task, dir, name) })
}
