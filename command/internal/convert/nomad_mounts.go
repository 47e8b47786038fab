package convert

import (
	"cmp"
	"path"
	"slices"
	"strings"
)

// mounts converts the volumes, mount blocks and tmpfs of a container's config n.
func (s *nomadScope) mounts(task *block, n *node) {
	b, driver := task.section("config"), n.get("volume_driver")
	for _, volume := range n.all(scalarNode, "volumes") {
		source, rest, _ := strings.Cut(s.interpolate(b, volume), ":")
		if !strings.Contains(rest, "/") && variableMark.MatchString(volume.text()) {
			source, rest, _ = strings.Cut(s.inline(source+":"+rest), ":")
		}
		target, list, _ := strings.Cut(rest, ":")
		options := strings.FieldsFunc(list, func(r rune) bool { return r == ',' || r == ':' })
		if driver != nil && target != "" && !strings.Contains(source, "/") {
			s.namedVolume(task, volume, s.inline(source), target, slices.Contains(options, "ro")).setExpr("populate", "true")
			continue
		}
		m := s.bind(task, volume, source, target, slices.Contains(options, "ro"))
		for _, option := range options {
			if option == "rslave" || option == "rshared" {
				s.propagation(b, m, volume, option)
			} else if !slices.Contains([]string{"", "ro", "rw", "rprivate", "z", "Z"}, option) {
				s.note(b, volume, "not converted: the option %s", option)
			}
		}
	}
	if driver != nil && s.str(driver) != "local" {
		s.drop(b, driver, "volumes are directories on one node")
	}
	for _, mount := range n.blocks("mount", "mounts") {
		s.mount(task, mount)
	}
	for _, tmpfs := range n.all(scalarNode, "tmpfs") {
		s.tmpfs(b, tmpfs, tmpfs.text())
	}
}

func (s *nomadScope) mount(task *block, n *node) {
	b := task.section("config")
	target, source, readOnly := s.interpolate(b, n.get("target")), s.interpolate(b, n.get("source")), s.flag(n.get("readonly"))
	for _, option := range n.all(scalarNode, "options") { // the containerd driver's mount options
		if text := s.str(option); text == "ro" {
			readOnly = true
		} else if !slices.Contains([]string{"rw", "bind", "rbind", "rprivate"}, text) {
			s.note(b, option, "not converted: the option %s", text)
		}
	}
	switch kind := cmp.Or(s.str(n.get("type")), "volume"); {
	case kind == "bind":
		s.propagation(b, s.bind(task, n, source, target, readOnly), n, s.str(n.block("bind_options").get("propagation")))
	case kind == "tmpfs":
		bytes, _ := s.number(n.block("tmpfs_options").get("size"))
		mode, _ := s.number(n.block("tmpfs_options").get("mode"))
		addTmpfs(b, target, bytes, mode)
	case kind == "volume" && source != "" && target != "" && n.peek("volume_options").peek("driver_config") != nil && s.remoteMount(task, n, source, target, readOnly):
	case kind == "volume" && source != "" && target != "" && !strings.Contains(source, "${"):
		m := s.namedVolume(task, n, s.inline(source), target, readOnly)
		if !s.flag(n.block("volume_options").get("no_copy")) {
			m.setExpr("populate", "true")
		}
	default:
		s.drop(b, n, "for the mount at %s, use berth volume create with a volume block and volume_mount", target)
	}
}

// remoteMount converts a volume that Docker's local driver mounts from a server. It returns false for others.
func (s *nomadScope) remoteMount(task *block, n *node, source, target string, readOnly bool) bool {
	driver, options := n.peek("volume_options").peek("driver_config"), map[string]string{}
	if driver.kind == listNode && len(driver.children) == 1 {
		driver = driver.children[0]
	}
	for _, option := range driver.entries("options") {
		options[option.name] = s.str(option)
	}
	if cmp.Or(s.str(driver.peek("name")), "local") != "local" || !slices.Contains([]string{"nfs", "nfs4", "cifs"}, options["type"]) || options["device"] == "" {
		return false
	}
	n.peek("volume_options").ignore()
	name := volumeName(s.inline(source))
	if s.group.namedVolumes[name] == "" {
		b := s.group.out.add("volume", s.group.volumeNames.add(name))
		s.group.namedVolumes[name] = b.label
		b.setText("source", name)
		b.setText("access", "shared")
		s.remoteVolume(b, n, name, options["type"], options["o"], options["device"])
	}
	s.namedVolume(task, n, name, target, readOnly)
	return true
}

// namedVolume claims a named volume for the group, and returns its mount in the task.
func (s *nomadScope) namedVolume(task *block, n *node, name, target string, readOnly bool) *block {
	g, name := s.group, volumeName(name)
	if g.namedVolumes[name] == "" {
		b := g.out.add("volume", g.volumeNames.add(name))
		g.namedVolumes[name] = b.label
		b.setText("source", name)
		if s.hasOneInstance() && !g.hasCanaries {
			b.setText("access", "single-writer")
		} else {
			b.setText("access", "shared")
			s.note(b, n, "a named volume is on one node, so all instances now run there and share it")
		}
		s.once(Step, b, n, "create the volume first: berth volume create %s", name)
	}
	m := task.add("volume_mount", "")
	m.setText("volume", g.namedVolumes[name])
	m.setText("destination", absolute(target))
	if readOnly {
		m.setExpr("read_only", "true")
	}
	return m
}

// isSticky reports whether the group asks to keep its data across allocations.
func (s *nomadScope) isSticky() bool {
	disk := s.group.node.peek("ephemeral_disk")
	return s.flag(disk.peek("sticky")) || s.flag(disk.peek("migrate"))
}

// mentionsInGroup reports whether text occurs in any value of the group.
func (s *nomadScope) mentionsInGroup(text string) bool {
	return (&nomadScope{task: s.group.node}).mentions(text)
}

func (s *nomadScope) hasOneInstance() bool {
	return !s.runsOnEveryNode() && cmp.Or(s.withKnownValues(s.group.node.peek("count").text()), "1") == "1"
}

// bind converts a bind mount, whose source is on the host or relative to the task directory.
// It returns the mount block, which is detached from the output if the mount is not a bind mount.
func (s *nomadScope) bind(task *block, n *node, source, target string, readOnly bool) *block {
	b := task.section("config")
	dir, name := taskPath(source)
	// An absolute source is on the host, even below /local, which is also the value of NOMAD_TASK_DIR.
	// Only a file that the job writes and names by such a variable is taken from the task's directory.
	written := cmp.Or(n.peek("source"), n).text()
	inTask := strings.HasPrefix(written, "${") && strings.HasPrefix(source+"/", "/"+dir+"/") &&
		(s.createsPath(s.task, dir, name) || s.groupCreatesPath(dir, name))
	switch {
	case source == "" || target == "":
		s.drop(b, n, "a mount needs a source and a target")
	case s.ignoreSocket && runtimeSocket.MatchString(source):
	case !inTask && (path.IsAbs(source) || absolute(source) == source):
		if !readOnly && !runtimeSocket.MatchString(source) {
			s.sharedData(b, n)
		}
		return s.hostMount(b, n, source, absolute(target), readOnly)
	case dir == "secrets":
		return addMount(b, path.Join("${BERTH_SECRETS_DIR}", name), absolute(target), readOnly)
	case dir == "local" && (name == "" || s.createsPath(s.task, dir, name)):
		return addMount(b, cmp.Or(name, "."), absolute(target), readOnly)
	case dir == "local" && !s.isSticky(): // Docker creates a missing directory
		m := addMount(b, name, absolute(target), readOnly)
		m.setExpr("create", "true")
		return m
	case dir == "alloc" && name == "data" && absolute(target) == "/alloc/data", dir == "alloc" && name == "" && absolute(target) == "/alloc":
	case s.hasOneInstance() && !strings.Contains(name, "${") && !s.groupCreatesPath(dir, name):
		// Docker creates a missing directory, and can mount the allocation directory anywhere.
		owner := map[string]string{"local": s.task.label, "alloc": "alloc"}[dir]
		m := s.namedVolume(task, n, s.job.label+"-"+s.group.node.label+"-"+owner, target, readOnly)
		m.setText("subpath", name)
		kind := kindIf(!s.isSticky() || s.mentionsInGroup("/"+path.Join(dir, name)+"/"))
		s.remark(kind, m, n, "%s is now on a named volume, which outlives the allocation and is not visible in /%s", path.Join(dir, name), dir)
	case dir == "alloc":
		s.drop(b, n, "the allocation directory is always at /alloc, and cannot be mounted at %s", target)
	default:
		m := addMount(b, name, absolute(target), readOnly)
		s.note(m, n, "a template or an artifact must provide %s; Berth does not create it", name)
		return m
	}
	return &block{}
}

// sharedData adds a step for data that two instances of a service may write during an update.
// Nomad starts a replacement on the same node only after its predecessor has exited.
func (s *nomadScope) sharedData(b *block, n *node) {
	hasStaticPort := slices.ContainsFunc(s.group.out.section("network").children, func(port *block) bool { return port.has("static") })
	if s.jobType == "service" && !hasStaticPort && !s.group.hasCanaries {
		s.once(Step, b, n, `an update starts the new instance while the old one stops; if they must not share this data, add stateful { order = "parallel" } to the group`)
	}
}

// createsPath reports whether a template or artifact of a task creates a path in dir.
func (s *nomadScope) createsPath(task *node, dir, name string) bool {
	return dir == "local" && task.peek("artifact") != nil || slices.ContainsFunc(task.blocks("template"), func(n *node) bool {
		d, file := taskPath(taskDirs.Replace(s.withKnownValues(n.peek("destination").text())))
		return d == dir && (name == "" || strings.HasPrefix(file+"/", name+"/"))
	})
}

var taskDirs = strings.NewReplacer("${NOMAD_TASK_DIR}", "local", "${NOMAD_ALLOC_DIR}", "alloc", "${NOMAD_SECRETS_DIR}", "secrets")

// groupCreatesPath reports whether any task's template writes to a path in the allocation directory.
func (s *nomadScope) groupCreatesPath(dir, name string) bool {
	return dir == "alloc" && slices.ContainsFunc(s.group.node.blocks("task"), func(task *node) bool { return s.createsPath(task, dir, name) })
}
