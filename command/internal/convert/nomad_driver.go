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

// rawExecStep lists the settings that lift each part of an exec task's isolation.
const rawExecStep = `exec tasks are isolated and run as nobody; for raw_exec's access, set user = "root" if the task has no user, and in config: ` +
	`a mount { host_path, path, writable = true } for each host directory that the task writes, or reads outside /bin, /etc, /lib, /opt and /usr; ` +
	`pid_mode = "host"; ipc_mode = "host"; cap_add = ["all"]; seccomp = "unconfined"; no_new_privileges = false`

// driver converts a task's driver and config.
func (s *nomadScope) driver(task *block) {
	n := s.task.get("driver")
	config, b := s.task.block("config"), task.section("config")
	switch driver := s.str(n); {
	case isContainer(driver):
		task.setText("driver", "container")
		s.containerConfig(task, config)
	case driver == "exec" || driver == "exec2" || driver == "raw_exec" || driver == "java":
		task.setText("driver", "exec")
		task.setText("kill_signal", "SIGINT") // Nomad's default for processes
		if driver == "raw_exec" {
			s.remark(Step, task, n, rawExecStep)
		}
		s.execConfig(task, config, driver == "java")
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

func (s *nomadScope) execConfig(task *block, n *node, java bool) {
	b := task.section("config")
	command, args := s.interpolate(b, n.get("command")), s.proxyArgs(task, s.interpolateList(b, n, "args"))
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

func (s *nomadScope) containerConfig(task *block, n *node) {
	b := task.section("config")
	s.image(b, n)
	b.setList("entrypoint", s.interpolateList(b, n, "entrypoint"))
	b.setText("command", s.interpolate(b, n.get("command")))
	b.setList("args", s.proxyArgs(task, s.interpolateList(b, n, "args")))
	b.setText("work_dir", absolute(s.interpolate(b, n.get("work_dir", "working_dir", "cwd"))))
	b.copy(n, "init", "cpu_hard_limit", "tty", "interactive")
	if runtime := n.get("runtime"); runtime.text() == "nvidia" && s.task.peek("resources").peek("device") == nil {
		s.omit(Step, b, runtime, `add device "gpu" {} to resources, with a count or, if other tasks use the same GPU, a share`)
	} else if runtime.text() == "nvidia" {
		s.omit(Info, b, runtime, "a task gets the GPUs of its device block")
	} else {
		s.runtime(b, runtime)
	}
	b.set("read_only_rootfs", n.get("readonly_rootfs"))
	if bytes := parseBytes(s.str(n.peek("shm_size"))); bytes > 0 { // Podman's has a unit
		n.get("shm_size")
		b.setText("shm_size", formatSize(bytes))
	}
	s.privileges(b, n)
	s.namespaces(b, n, "pid_mode", "ipc_mode")
	s.devices(b, append(n.blocks("devices"), n.all(scalarNode, "devices")...), func(d *node) string {
		return cmp.Or(s.str(d), deviceText(s.str(d.get("host_path")), s.str(d.get("container_path")), s.str(d.get("cgroup_permissions"))))
	})
	for _, entry := range n.entries("ulimit") {
		b.setEntry("ulimits", entry.name, entry.text())
	}
	for _, entry := range n.entries("sysctl") {
		s.sysctl(b, entry, entry.name, entry.text(), s.group.bridged)
	}
	s.mounts(task, n)
	s.logging(task, n.block("logging"), cmp.Or(n.peek("logging").peek("driver"), &node{name: "type"}).name, cmp.Or(n.peek("logging").peek("options"), &node{name: "config"}).name)
	s.labels(task, n)
	if health := n.peek("healthchecks"); health != nil {
		health.ignore() // an image's HEALTHCHECK has no effect in either
	}
}

// image converts an image, its pull policy and its registry login.
func (s *nomadScope) image(b *block, n *node) {
	source := n.get("image")
	image := imageTransport.ReplaceAllString(s.interpolate(b, source), "")
	b.setText("image", image)
	s.resolvedByNode(b, source, image)
	known := s.withKnownValues(image)
	_, tag, tagged := strings.Cut(known[strings.LastIndex(known, "/")+1:], ":")
	untagged := !tagged && known != "" && !strings.ContainsAny(known, "$\ufdd0") && !strings.Contains(known, "-archive:")
	if s.flag(n.get("force_pull")) || s.str(s.task.peek("driver")) == "docker" && (tag == "latest" || untagged) { // Nomad always pulls latest
		b.setText("pull_policy", "always")
	} else if source != nil && n.peek("load") == nil && isLocalImage(known) {
		s.localImage(b, source, known)
	}
	s.keptWatcher(b, source, known)
	if auth := n.block("auth"); auth != nil {
		variable := validName(s.job.label, maxName) + "/" + s.group.taskNames[s.task] + "-registry"
		b.setText("auth_variable", variable)
		auth.all(scalarNode, "username", "password", "email", "server_address")
		s.remark(Step, b, auth, "store the login first: berth var put %s username=NAME password=PASSWORD", variable)
	}
}
