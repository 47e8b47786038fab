package convert

import (
	"cmp"
	"path"
	"regexp"
	"slices"
	"strings"
)

func isContainer(driver string) bool {
	return driver == "docker" || driver == "podman" || driver == "containerd-driver"
}

// driver converts a task's driver and config.
func (s *nomadScope) driver(task *block) {
	n := s.task.get("driver")
	config, b := s.task.block("config"), task.section("config")
	switch driver := s.str(n); {
	case isContainer(driver):
		task.setText("driver", "container")
		s.containerConfig(b, config)
	case driver == "exec" || driver == "exec2" || driver == "raw_exec" || driver == "java":
		task.setText("driver", "exec")
		task.setText("kill_signal", "SIGINT") // Nomad's default for processes
		if driver == "raw_exec" {
			s.note(task, n, "exec tasks are isolated and see only the host's programs, read-only; add mount blocks for other paths")
		}
		s.execConfig(b, config, driver == "java")
	case driver == "qemu":
		task.setText("driver", "qemu")
		_, image := taskPath(s.interpolate(b, config.get("image_path")))
		b.setText("image", "./"+image)
		b.set("accel", config.get("accelerator"))
	case n != nil:
		task.setText("driver", validName(driver, maxName))
		s.drop(task, cmp.Or(config, n), "Berth has no %s driver, and Nomad's plugins do not run on Berth", driver)
	}
}

func (s *nomadScope) execConfig(b *block, n *node, java bool) {
	command, args := s.interpolate(b, n.get("command")), s.interpolateList(b, n, "args")
	if java {
		command, args = "java", slices.Concat(s.javaArguments(b, n), args)
	}
	if s.providesFile(command) || relativeCommand.MatchString(command) {
		dir, name := taskPath(command)
		command = path.Join("/", dir, name)
	}
	s.command = command
	b.setText("command", command)
	b.setList("args", args)
	if dir := n.get("work_dir"); dir != nil {
		b.setText("work_dir", absolute(s.interpolate(b, dir)))
	} else {
		s.keepRelativePaths(b, n, args)
	}
	b.copy(n, "pid_mode", "ipc_mode", "oom_score_adj")
	b.setList("cap_add", n.texts("cap_add"))
	b.setList("cap_drop", n.texts("cap_drop"))
}

func (s *nomadScope) javaArguments(b *block, n *node) []string {
	args := s.interpolateList(b, n, "jvm_options")
	if classPath := n.get("class_path"); classPath != nil {
		args = append(args, "-cp", s.interpolate(b, classPath))
	}
	if jar := n.get("jar_path"); jar != nil {
		args = append(args, "-jar", s.interpolate(b, jar))
	}
	return append(args, s.interpolateList(b, n, "class")...)
}

// providesFile reports whether a template or artifact creates command, which Nomad finds
// in the task's directory even without a path.
func (s *nomadScope) providesFile(command string) bool {
	command = strings.TrimPrefix(command, "./")
	if command == "" || strings.Contains(command, "/") {
		return false
	}
	return slices.ContainsFunc(s.task.blocks("template", "artifact"), func(n *node) bool {
		dir, name := taskPath(n.peek("destination").text())
		return dir == "local" && (name == command || name == "" && strings.HasPrefix(path.Base(n.peek("source").text()), command))
	})
}

var imageTransport = regexp.MustCompile(`^(docker|https?)://`)

func (s *nomadScope) containerConfig(b *block, n *node) {
	b.setText("image", imageTransport.ReplaceAllString(s.interpolate(b, n.get("image")), ""))
	if s.flag(n.get("force_pull")) {
		b.setText("pull_policy", "always")
	}
	b.setList("entrypoint", s.interpolateList(b, n, "entrypoint"))
	b.setText("command", s.interpolate(b, n.get("command")))
	b.setList("args", s.interpolateList(b, n, "args"))
	b.setText("work_dir", absolute(s.interpolate(b, n.get("work_dir", "working_dir", "cwd"))))
	b.copy(n, "init", "cpu_hard_limit", "runtime")
	b.set("read_only_rootfs", n.get("readonly_rootfs"))
	if bytes, ok := s.number(n.get("shm_size")); ok && bytes > 0 {
		b.setText("shm_size", formatSize(bytes))
	}
	s.privileges(b, n)
	for _, entry := range n.entries("ulimit") {
		b.setEntry("ulimits", entry.name, entry.text())
	}
	for _, entry := range n.entries("sysctl") {
		s.sysctl(b, entry, entry.name, entry.text(), s.group.bridged)
	}
	for _, volume := range n.all(scalarNode, "volumes") {
		source, rest, _ := strings.Cut(s.interpolate(b, volume), ":")
		if !strings.Contains(rest, "/") && variableMark.MatchString(volume.text()) {
			source, rest, _ = strings.Cut(s.inline(source+":"+rest), ":")
		}
		target, options, _ := strings.Cut(rest, ":")
		m := s.bind(b, volume, source, target, slices.Contains(strings.Split(options, ","), "ro"))
		for option := range strings.SplitSeq(options, ",") {
			if option == "rslave" || option == "rshared" {
				s.propagation(b, m, volume, option)
			} else if !slices.Contains([]string{"", "ro", "rw", "rprivate"}, option) {
				s.note(b, volume, "not converted: the option %s", option)
			}
		}
	}
	for _, mount := range n.blocks("mount", "mounts") {
		s.mount(b, mount)
	}
	for _, target := range n.texts("tmpfs") {
		b.add("tmpfs", "").setText("path", target)
	}
}

func (s *nomadScope) mount(b *block, n *node) {
	target := s.interpolate(b, n.get("target"))
	switch kind := cmp.Or(s.str(n.get("type")), "volume"); kind {
	case "bind":
		m := s.bind(b, n, s.interpolate(b, n.get("source")), target, s.flag(n.get("readonly")))
		s.propagation(b, m, n, s.str(n.block("bind_options").get("propagation")))
	case "tmpfs":
		tmpfs := b.add("tmpfs", "")
		tmpfs.setText("path", absolute(target))
		if bytes, ok := s.number(n.block("tmpfs_options").get("size")); ok && bytes > 0 {
			tmpfs.setText("size", formatSize(bytes))
		}
	default:
		s.drop(b, n, "for the Docker volume at %s, use berth volume create with a volume block and volume_mount", target)
	}
}

// bind converts a bind mount, whose source is on the host or relative to the task directory.
// It returns the mount block, which is detached from the output if the mount is not converted.
func (s *nomadScope) bind(b *block, n *node, source, target string, readOnly bool) *block {
	dir, name := taskPath(source)
	inTask := strings.HasPrefix(source+"/", "/"+dir+"/")
	switch {
	case source == "" || target == "":
		s.drop(b, n, "a mount needs a source and a target")
	case !inTask && (path.IsAbs(source) || absolute(source) == source):
		return s.hostMount(b, n, source, absolute(target), readOnly)
	case dir == "alloc":
		s.drop(b, n, "the allocation directory is always at /alloc, and cannot be mounted at %s", target)
	case dir == "secrets":
		return addMount(b, path.Join("${BERTH_SECRETS_DIR}", name), absolute(target), readOnly)
	default:
		m := addMount(b, cmp.Or(name, "."), absolute(target), readOnly)
		if name != "" && !s.createsPath(name) {
			s.note(m, n, "a template, an artifact or a volume must provide %s; Berth does not create it", name)
		}
		return m
	}
	return &block{}
}

// createsPath reports whether a template or artifact creates a path below /local.
func (s *nomadScope) createsPath(name string) bool {
	return s.task.peek("artifact") != nil || slices.ContainsFunc(s.task.blocks("template"), func(n *node) bool {
		_, file := taskPath(strings.Replace(n.peek("destination").text(), "${NOMAD_TASK_DIR}", "local", 1))
		return strings.HasPrefix(file+"/", name+"/")
	})
}
