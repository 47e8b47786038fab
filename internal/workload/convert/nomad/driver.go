package nomad

import (
	"cmp"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/workload/convert/translate"
)

func isContainer(driver string) bool {
	return driver == "docker" || driver == "podman" || driver == "containerd-driver"
}

// rawExecStep lists the settings that lift each part of an exec task's isolation.
const rawExecStep = `exec tasks are isolated and run as nobody; for raw_exec's access, set user = "root" if the task has no user, and in config: ` +
	`a mount { host_path, path, writable = true } for each host directory that the task writes, or reads outside /bin, /etc, /lib, /opt and /usr; ` +
	`pid_mode = "host"; ipc_mode = "host"; cap_add = ["all"]; seccomp = "unconfined"; no_new_privileges = false`

// driver converts a task's driver and config.
func (s *nomadScope) driver(task *translate.Block) {
	n := s.task.Get("driver")
	config, b := s.task.Block("config"), task.Section("config")
	switch driver := s.str(n); {
	case isContainer(driver):
		task.SetText("driver", "container")
		s.containerConfig(task, config)
	case driver == "exec" || driver == "exec2" || driver == "raw_exec" || driver == "java":
		task.SetText("driver", "exec")
		task.SetText("kill_signal", "SIGINT") // Nomad's default for processes
		if driver == "raw_exec" {
			s.Remark(translate.Step, task, n, rawExecStep)
		}
		s.execConfig(task, config, driver == "java")
	case driver == "qemu":
		task.SetText("driver", "qemu")
		_, image := taskPath(s.interpolate(b, config.Get("image_path")))
		b.SetText("image", "./"+image)
		b.Set("accel", config.Get("accelerator"))
	case n != nil:
		task.SetText("driver", translate.ValidName(driver, translate.MaxName))
		s.Drop(task, cmp.Or(config, n), "Berth has no %s driver, and Nomad's plugins do not run on Berth", driver)
	}
}

func (s *nomadScope) execConfig(task *translate.Block, n *translate.Node, java bool) {
	b := task.Section("config")
	command, args := s.interpolate(b, n.Get("command")), s.proxyArgs(task, s.interpolateList(b, n, "args"))
	if java {
		command, args = "java", slices.Concat(s.javaArguments(b, n), args)
	}
	if s.providesFile(command) || relativeCommand.MatchString(command) {
		dir, name := taskPath(command)
		command = path.Join("/", dir, name)
	}
	s.command = command
	b.SetText("command", command)
	b.SetList("args", args)
	if dir := n.Get("work_dir"); dir != nil {
		b.SetText("work_dir", translate.Absolute(s.interpolate(b, dir)))
	} else {
		s.keepRelativePaths(b, n, args)
	}
	b.Copy(n, "pid_mode", "ipc_mode", "oom_score_adj")
	b.SetList("cap_add", n.Texts("cap_add"))
	b.SetList("cap_drop", n.Texts("cap_drop"))
}

func (s *nomadScope) javaArguments(b *translate.Block, n *translate.Node) []string {
	args := s.interpolateList(b, n, "jvm_options")
	if classPath := n.Get("class_path"); classPath != nil {
		args = append(args, "-cp", s.interpolate(b, classPath))
	}
	if jar := n.Get("jar_path"); jar != nil {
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
	return slices.ContainsFunc(s.task.Blocks("template", "artifact"), func(n *translate.Node) bool {
		dir, name := taskPath(n.Peek("destination").Text())
		return dir == "local" && (name == command || name == "" && strings.HasPrefix(path.Base(n.Peek("source").Text()), command))
	})
}

var imageTransport = regexp.MustCompile(`^(docker|https?)://`)

func (s *nomadScope) containerConfig(task *translate.Block, n *translate.Node) {
	b := task.Section("config")
	s.image(b, n)
	b.SetList("entrypoint", s.interpolateList(b, n, "entrypoint"))
	b.SetText("command", s.interpolate(b, n.Get("command")))
	b.SetList("args", s.proxyArgs(task, s.interpolateList(b, n, "args")))
	b.SetText("work_dir", translate.Absolute(s.interpolate(b, n.Get("work_dir", "working_dir", "cwd"))))
	b.Copy(n, "init", "cpu_hard_limit", "tty", "interactive")
	if runtime := n.Get("runtime"); runtime.Text() == "nvidia" && s.task.Peek("resources").Peek("device") == nil {
		s.Omit(translate.Step, b, runtime, `add device "gpu" {} to resources, with a count or, if other tasks use the same GPU, a share`)
	} else if runtime.Text() == "nvidia" {
		s.Omit(translate.Info, b, runtime, "a task gets the GPUs of its device block")
	} else {
		s.Runtime(b, runtime)
	}
	b.Set("read_only_rootfs", n.Get("readonly_rootfs"))
	if bytes := translate.ParseBytes(s.str(n.Peek("shm_size"))); bytes > 0 { // Podman's has a unit
		n.Get("shm_size")
		b.SetText("shm_size", translate.FormatSize(bytes))
	}
	s.Privileges(b, n)
	s.Namespaces(b, n, "pid_mode", "ipc_mode")
	s.Devices(b, append(n.Blocks("devices"), n.All(translate.ScalarNode, "devices")...), func(d *translate.Node) string {
		return cmp.Or(s.str(d), translate.DeviceText(s.str(d.Get("host_path")), s.str(d.Get("container_path")), s.str(d.Get("cgroup_permissions"))))
	})
	for _, entry := range n.Entries("ulimit") {
		b.SetEntry("ulimits", entry.Name, entry.Text())
	}
	for _, entry := range n.Entries("sysctl") {
		s.Sysctl(b, entry, entry.Name, entry.Text(), s.group.bridged)
	}
	s.mounts(task, n)
	s.Logging(task, n.Block("logging"), cmp.Or(n.Peek("logging").Peek("driver"), &translate.Node{Name: "type"}).Name, cmp.Or(n.Peek("logging").Peek("options"), &translate.Node{Name: "config"}).Name)
	s.Labels(task, n)
	if health := n.Peek("healthchecks"); health != nil {
		health.Ignore() // an image's HEALTHCHECK has no effect in either
	}
}

// image converts an image, its pull policy and its registry login.
func (s *nomadScope) image(b *translate.Block, n *translate.Node) {
	source := n.Get("image")
	image := imageTransport.ReplaceAllString(s.interpolate(b, source), "")
	b.SetText("image", image)
	s.resolvedByNode(b, source, image)
	known := s.withKnownValues(image)
	_, tag, tagged := strings.Cut(known[strings.LastIndex(known, "/")+1:], ":")
	untagged := !tagged && known != "" && !strings.ContainsAny(known, "$\ufdd0") && !strings.Contains(known, "-archive:")
	if s.flag(n.Get("force_pull")) || s.str(s.task.Peek("driver")) == "docker" && (tag == "latest" || untagged) { // Nomad always pulls latest
		b.SetText("pull_policy", "always")
	} else if source != nil && n.Peek("load") == nil && translate.IsLocalImage(known) {
		s.LocalImage(b, source, known)
	}
	s.KeptWatcher(b, source, known)
	if auth := n.Block("auth"); auth != nil {
		variable := translate.ValidName(s.job.Label, translate.MaxName) + "/" + s.group.taskNames[s.task] + "-registry"
		b.SetText("auth_variable", variable)
		auth.All(translate.ScalarNode, "username", "password", "email", "server_address")
		s.Remark(translate.Step, b, auth, "store the login first: berth var put %s username=NAME password=PASSWORD", variable)
	}
}
