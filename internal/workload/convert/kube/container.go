package kube

import (
	"cmp"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/berthd/berth/internal/workload/convert/translate"
	"github.com/berthd/berth/jobspec"
)

func (c *kubeNamespace) containers(w *workload) {
	inits := w.pod.Blocks("initContainers")
	all, names := slices.Concat(inits, w.pod.Blocks("containers")), translate.NameSet{}
	if len(all) > jobspec.MaxElements {
		c.fail(w.root, "the pod has more than %d containers", jobspec.MaxElements)
		return
	}
	for _, n := range all {
		for _, p := range n.Blocks("ports") {
			number, name := c.integer(p.Get("containerPort"), 0), p.Get("name").Text()
			w.portNumbers[name] = number
			w.port(number, name)
			p.Get("protocol") // a tenant network passes all protocols
			if w.onHost {
				p.Get("hostPort") // it must equal containerPort
			}
		}
	}
	delete(w.portNumbers, "")
	for i, n := range all {
		if !c.spend(n, w.sharedSize()) {
			return
		}
		task := w.group.Add("task", names.Add(translate.ValidName(n.Get("name").Text(), translate.MaxName)))
		task.SetText("driver", "container")
		if i < len(inits) {
			task.Section("lifecycle").SetText("hook", "prestart")
			if i > 0 {
				task.Section("lifecycle").SetExpr("ordered", "true")
			}
			if n.Get("restartPolicy").Text() == "Always" {
				task.Section("lifecycle").SetExpr("sidecar", "true")
			}
		}
		c.container(w, task, n)
		c.reportFields(task, n)
	}
	const defaultDisk = 300 << 20
	if w.disk > defaultDisk {
		w.group.SetText("disk", translate.FormatSize(w.disk))
	}
}

// sharedSize returns the size of the pod's settings that are copied to each task.
func (w *workload) sharedSize() int { return len(w.pod.Peek("securityContext").FlatText()) }

func (c *kubeNamespace) container(w *workload, task *translate.Block, n *translate.Node) {
	config, image := task.Section("config"), n.Get("image").Text()
	config.SetText("image", translate.Literal(image))
	policy := map[string]string{"Always": "always", "Never": "never"}[n.Get("imagePullPolicy").Text()]
	if tagged := strings.Contains(image[strings.LastIndex(image, "/")+1:], ":"); n.Peek("imagePullPolicy").Text() == "" && (!tagged || strings.HasSuffix(image, ":latest")) {
		policy = "always"
	}
	config.SetText("pull_policy", policy)
	c.registryLogin(config, w.job, image, w.pod.Blocks("imagePullSecrets"))
	env := c.environment(w, task, n)
	for _, names := range [][2]string{{"entrypoint", "command"}, {"args", "args"}} {
		var texts []string
		for _, arg := range n.All(translate.ScalarNode, names[1]) {
			texts = append(texts, c.expand(config, arg, env.inConfig).String())
		}
		config.SetList(names[0], texts)
	}
	config.SetText("work_dir", translate.Absolute(translate.Literal(n.Get("workingDir").Text())))
	c.setSwitch(config, "tty", n.Get("tty"))
	c.setSwitch(config, "interactive", n.Get("stdin"))
	c.security(w, task, n.Block("securityContext"))
	c.stopping(w, task, n.Block("lifecycle"))
	c.writeEnvironment(task, n, env)
	c.containerResources(w, task, n.Block("resources"))
	for _, mount := range n.Blocks("volumeMounts") {
		c.mount(w, task, n, mount, env)
	}
	c.probes(w, task, n, env)
}

// setSwitch sets an attribute to true if a boolean of the input is.
func (c *kube) setSwitch(b *translate.Block, name string, n *translate.Node) bool {
	if c.isSet(n) {
		b.SetExpr(name, "true")
	}
	return c.isSet(n)
}

// security converts the security contexts of the container and its pod.
func (c *kubeNamespace) security(w *workload, task *translate.Block, n *translate.Node) {
	config, pod := task.Section("config"), w.pod.Block("securityContext")
	id := func(n *translate.Node) string {
		if n == nil {
			return ""
		}
		return strconv.Itoa(c.integer(n, 0))
	}
	user, group := id(translate.Inherited("runAsUser", n, pod)), translate.Inherited("runAsGroup", n, pod)
	var groups []string
	for _, g := range slices.Concat(pod.All(translate.ScalarNode, "fsGroup"), pod.All(translate.ScalarNode, "supplementalGroups")) {
		groups = append(groups, id(g))
	}
	if user != "" {
		task.SetText("user", translate.Owner(user, id(group)))
		if user != "0" {
			translate.Inherited("runAsNonRoot", n, pod)
		}
	} else if group != nil {
		groups = append(groups, id(group))
		c.Remark(translate.Info, task, group, "without runAsUser, it becomes a supplementary group")
	}
	config.SetList("group_add", groups)
	c.setSwitch(config, "read_only_rootfs", n.Get("readOnlyRootFilesystem"))
	if escalation := n.Get("allowPrivilegeEscalation"); escalation != nil && !c.isSet(escalation) {
		config.SetExpr("no_new_privileges", "true")
	}
	if c.isSet(w.pod.Get("shareProcessNamespace")) {
		config.SetText("pid_mode", "group")
	}
	c.hostAccess(w, config, n)
	for _, s := range pod.Blocks("sysctls") {
		c.Sysctl(config, s, s.Get("name").Text(), translate.Literal(s.Get("value").Text()), !w.onHost)
	}
	if runtime := w.pod.Get("runtimeClassName"); runtime.Text() != "" && runtime.Text() != "nvidia" {
		c.Runtime(config, runtime)
	}
}

// hostAccess converts the settings that an agent must allow.
func (c *kubeNamespace) hostAccess(w *workload, config *translate.Block, n *translate.Node) {
	const needsPrivilege = "the agent needs container.allow_privileged"
	if privileged := n.Get("privileged"); c.setSwitch(config, "privileged", privileged) {
		c.Once(translate.Step, config, privileged, needsPrivilege)
	}
	for _, names := range [][2]string{{"pid_mode", "hostPID"}, {"ipc_mode", "hostIPC"}} {
		if mode := w.pod.Get(names[1]); c.isSet(mode) {
			config.SetText(names[0], "host")
			c.Once(translate.Step, config, mode, needsPrivilege)
		}
	}
	switch kind := translate.Inherited("type", n.Block("seccompProfile"), w.pod.Block("securityContext").Block("seccompProfile")); kind.Text() {
	case "Unconfined":
		config.SetText("seccomp", "unconfined")
		c.Once(translate.Step, config, kind, needsPrivilege)
	case "Localhost":
		c.Once(translate.Step, config, kind, `set seccomp = file("PROFILE.json"), and container.allow_privileged on the agent`)
	}
	capabilities := n.Block("capabilities")
	if added := capabilities.Texts("add"); len(added) > 0 {
		config.SetList("cap_add", added)
		c.Once(translate.Step, config, capabilities, "capabilities beyond Docker's defaults must be in the agent's container.allow_capabilities")
	}
	config.SetList("cap_drop", capabilities.Texts("drop"))
}

var sleepCommand = regexp.MustCompile(`^(?:\S*sh -\w*c )?(?:\S*/)?sleep (\d{1,6})s?;?\s*$`)

// stopping converts the grace period, and a preStop hook that only sleeps.
func (c *kubeNamespace) stopping(w *workload, task *translate.Block, lifecycle *translate.Node) {
	hook, delay := lifecycle.Peek("preStop"), -1
	var command []string
	for _, arg := range hook.Peek("exec").Peek("command").Items() {
		command = append(command, arg.Text())
	}
	if text := translate.Submatch(sleepCommand, strings.Join(command, " ")); text != "" {
		delay, _ = strconv.Atoi(text)
	}
	if delay = c.integer(hook.Peek("sleep").Peek("seconds"), delay); delay >= 0 {
		hook.Ignore()
		task.SetText("shutdown_delay", seconds(delay))
	}
	task.SetText("kill_timeout", seconds(max(1, c.integer(w.pod.Get("terminationGracePeriodSeconds"), 30)-max(0, delay))))
	c.KillSignal(task, lifecycle.Get("stopSignal"), lifecycle.Get("stopSignal").Text())
}

func (c *kubeNamespace) containerResources(w *workload, task *translate.Block, n *translate.Node) {
	b, requests, limits := task.Section("resources"), n.Block("requests"), n.Block("limits")
	// A limit is also the default of its request.
	amounts := func(name string) (request, limit float64) {
		limit = c.quantity(limits.Get(name))
		if n := requests.Get(name); n != nil {
			return c.quantity(n), limit
		}
		return limit, limit
	}
	millicores := func(cores float64) string { return fmt.Sprintf("%.0fm", math.Max(1, cores*1000)) }
	cpu, cpuLimit := amounts("cpu")
	b.SetText("cpu", millicores(cmp.Or(cpu, 0.01)))
	if cpuLimit > 0 {
		task.Section("config").SetText("cpu_max", millicores(cpuLimit))
	}
	memory, memoryLimit := amounts("memory")
	b.SetText("memory", translate.FormatSize(cmp.Or(memory, min(translate.ComposeMemory, cmp.Or(memoryLimit, translate.ComposeMemory)))))
	if memoryLimit == 0 {
		b.SetText("memory_max", translate.UnlimitedMemory)
	} else if memoryLimit != memory {
		b.SetText("memory_max", translate.FormatSize(memoryLimit))
	}
	b.SetExpr("pids", translate.UnlimitedPIDs)
	disk, diskLimit := amounts("ephemeral-storage")
	w.disk += max(disk, diskLimit)
	for _, limit := range limits.Items() {
		size, isPages := strings.CutPrefix(limit.Name, "hugepages-")
		switch page, _ := parseQuantity(size); {
		case isPages && page >= 1<<20:
			if _, total := amounts(limit.Name); total > 0 {
				b.Add("hugepages", translate.FormatSize(page)).SetInt("count", int(math.Ceil(total/page)))
			}
		case strings.HasSuffix(limit.Name, ".com/gpu"):
			if _, count := amounts(limit.Name); count > 0 {
				b.Add("device", "gpu").SetInt("count", int(count))
			}
		}
	}
}

// probes converts a container's probes to checks, which registerServices adds to the services.
func (c *kubeNamespace) probes(w *workload, task *translate.Block, n *translate.Node, env *environment) {
	startup, startPeriod := n.Peek("startupProbe"), 0
	if len(startup.Items()) > 0 {
		startPeriod = c.integer(startup.Peek("initialDelaySeconds"), 0) + c.integer(startup.Peek("failureThreshold"), 3)*c.integer(startup.Peek("periodSeconds"), 10)
	}
	readiness, liveness := n.Block("readinessProbe"), n.Block("livenessProbe")
	if len(readiness.Items()) == 0 && len(startup.Items()) > 0 {
		readiness = n.Block("startupProbe")
		c.Remark(translate.Info, task, startup, "it becomes a readiness check, which keeps running after the start")
	} else if startup.Ignore(); len(startup.Items()) > 0 {
		c.Remark(translate.Info, task, startup, "it is not run, but its time limit becomes the start_period of the liveness check")
	}
	if b := c.probe(w, task, readiness, env, "ready", 0); b != nil {
		w.readiness = append(w.readiness, b)
	}
	if b := c.probe(w, task, liveness, env, "live", startPeriod); b != nil {
		b.SetText("on", "liveness")
		w.liveness = append(w.liveness, b)
	}
}

func (c *kubeNamespace) probe(w *workload, task *translate.Block, n *translate.Node, env *environment, suffix string, startPeriod int) *translate.Block {
	b := &translate.Block{Kind: "check", Label: translate.ValidName(task.Label, translate.MaxName-6) + "-" + suffix}
	handler := cmp.Or(n.Block("exec"), n.Block("httpGet"), n.Block("tcpSocket"), n.Block("grpc"))
	if handler == nil {
		return nil
	}
	b.SetText("type", map[string]string{"exec": "script", "httpGet": "http", "tcpSocket": "tcp", "grpc": "grpc"}[handler.Name])
	b.SetText("task", task.Label)
	if handler.Name != "exec" {
		number := w.portNumber(handler.Get("port").Text())
		if number == 0 {
			c.Drop(task, n, "the pod has no port %.40q", handler.Peek("port").Text())
			return nil
		}
		b.SetText("port", w.port(number, ""))
	}
	c.probeHandler(b, handler, env)
	b.SetText("interval", seconds(cmp.Or(c.integer(n.Get("periodSeconds"), 0), 10)))
	b.SetText("timeout", seconds(cmp.Or(c.integer(n.Get("timeoutSeconds"), 0), 1)))
	if startPeriod += c.integer(n.Get("initialDelaySeconds"), 0); startPeriod > 0 {
		b.SetText("start_period", seconds(startPeriod))
	}
	const maxThreshold = 1000
	for _, names := range [][2]string{{"failure_threshold", "failureThreshold"}, {"success_threshold", "successThreshold"}} {
		if count := c.integer(n.Get(names[1]), 0); count > 0 {
			b.SetInt(names[0], min(count, maxThreshold))
		}
	}
	return b
}

func (c *kubeNamespace) probeHandler(b *translate.Block, n *translate.Node, env *environment) {
	var command []string
	for _, arg := range n.All(translate.ScalarNode, "command") {
		var text strings.Builder
		for _, part := range c.expand(b, arg, func(name string) kubeValue { // the kubelet expands only literal values here
			if v := env.values[name]; !slices.ContainsFunc(v, func(p valuePart) bool { return p.term != "" }) {
				return v
			}
			return nil
		}) {
			text.WriteString(part.text)
		}
		command = append(command, text.String())
	}
	b.SetList("command", command)
	b.SetText("grpc_service", n.Get("service").Text())
	if path := n.Get("path").Text(); path != "" {
		b.SetText("path", "/"+strings.TrimPrefix(path, "/"))
	}
	if n.Get("scheme").Text() == "HTTPS" {
		b.SetExpr("tls", "true")
		b.SetExpr("tls_skip_verify", "true")
	}
	for _, header := range n.Blocks("httpHeaders") {
		b.SetEntry("headers", header.Get("name").Text(), header.Get("value").Text())
	}
}
