package convert

import (
	"cmp"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/berthd/berth/jobspec"
)

func (c *kubeNamespace) containers(w *workload) {
	inits := w.pod.blocks("initContainers")
	all, names := slices.Concat(inits, w.pod.blocks("containers")), nameSet{}
	if len(all) > jobspec.MaxElements {
		c.fail(w.root, "the pod has more than %d containers", jobspec.MaxElements)
		return
	}
	for _, n := range all {
		for _, p := range n.blocks("ports") {
			number, name := c.integer(p.get("containerPort"), 0), p.get("name").text()
			w.portNumbers[name] = number
			w.port(number, name)
			p.get("protocol") // a tenant network passes all protocols
			if w.onHost {
				p.get("hostPort") // it must equal containerPort
			}
		}
	}
	delete(w.portNumbers, "")
	for i, n := range all {
		if !c.spend(n, w.sharedSize()) {
			return
		}
		task := w.group.add("task", names.add(validName(n.get("name").text(), maxName)))
		task.setText("driver", "container")
		if i < len(inits) {
			task.section("lifecycle").setText("hook", "prestart")
			if i > 0 {
				task.section("lifecycle").setExpr("ordered", "true")
			}
			if n.get("restartPolicy").text() == "Always" {
				task.section("lifecycle").setExpr("sidecar", "true")
			}
		}
		c.container(w, task, n)
		c.reportFields(task, n)
	}
	const defaultDisk = 300 << 20
	if w.disk > defaultDisk {
		w.group.setText("disk", formatSize(w.disk))
	}
}

// sharedSize returns the size of the pod's settings that are copied to each task.
func (w *workload) sharedSize() int { return len(w.pod.peek("securityContext").flatText()) }

func (c *kubeNamespace) container(w *workload, task *block, n *node) {
	config, image := task.section("config"), n.get("image").text()
	config.setText("image", literal(image))
	policy := map[string]string{"Always": "always", "Never": "never"}[n.get("imagePullPolicy").text()]
	if tagged := strings.Contains(image[strings.LastIndex(image, "/")+1:], ":"); n.peek("imagePullPolicy").text() == "" && (!tagged || strings.HasSuffix(image, ":latest")) {
		policy = "always"
	}
	config.setText("pull_policy", policy)
	c.registryLogin(config, w.job, image, w.pod.blocks("imagePullSecrets"))
	env := c.environment(w, task, n)
	for _, names := range [][2]string{{"entrypoint", "command"}, {"args", "args"}} {
		var texts []string
		for _, arg := range n.all(scalarNode, names[1]) {
			texts = append(texts, c.expand(config, arg, env.inConfig).String())
		}
		config.setList(names[0], texts)
	}
	config.setText("work_dir", absolute(literal(n.get("workingDir").text())))
	c.setSwitch(config, "tty", n.get("tty"))
	c.setSwitch(config, "interactive", n.get("stdin"))
	c.security(w, task, n.block("securityContext"))
	c.stopping(w, task, n.block("lifecycle"))
	c.writeEnvironment(task, n, env)
	c.containerResources(w, task, n.block("resources"))
	for _, mount := range n.blocks("volumeMounts") {
		c.mount(w, task, n, mount, env)
	}
	c.probes(w, task, n, env)
}

// setSwitch sets an attribute to true if a boolean of the input is.
func (c *kube) setSwitch(b *block, name string, n *node) bool {
	if c.isSet(n) {
		b.setExpr(name, "true")
	}
	return c.isSet(n)
}

// security converts the security contexts of the container and its pod.
func (c *kubeNamespace) security(w *workload, task *block, n *node) {
	config, pod := task.section("config"), w.pod.block("securityContext")
	id := func(n *node) string {
		if n == nil {
			return ""
		}
		return strconv.Itoa(c.integer(n, 0))
	}
	user, group := id(inherited("runAsUser", n, pod)), inherited("runAsGroup", n, pod)
	var groups []string
	for _, g := range slices.Concat(pod.all(scalarNode, "fsGroup"), pod.all(scalarNode, "supplementalGroups")) {
		groups = append(groups, id(g))
	}
	if user != "" {
		task.setText("user", owner(user, id(group)))
		if user != "0" {
			inherited("runAsNonRoot", n, pod)
		}
	} else if group != nil {
		groups = append(groups, id(group))
		c.remark(Info, task, group, "without runAsUser, it becomes a supplementary group")
	}
	config.setList("group_add", groups)
	c.setSwitch(config, "read_only_rootfs", n.get("readOnlyRootFilesystem"))
	if escalation := n.get("allowPrivilegeEscalation"); escalation != nil && !c.isSet(escalation) {
		config.setExpr("no_new_privileges", "true")
	}
	c.hostAccess(w, config, n)
	for _, s := range pod.blocks("sysctls") {
		c.sysctl(config, s, s.get("name").text(), literal(s.get("value").text()), !w.onHost)
	}
	if runtime := w.pod.get("runtimeClassName"); runtime.text() != "" && runtime.text() != "nvidia" {
		c.runtime(config, runtime)
	}
}

// hostAccess converts the settings that an agent must allow.
func (c *kubeNamespace) hostAccess(w *workload, config *block, n *node) {
	const needsPrivilege = "the agent needs container.allow_privileged"
	if privileged := n.get("privileged"); c.setSwitch(config, "privileged", privileged) {
		c.once(Step, config, privileged, needsPrivilege)
	}
	for _, names := range [][2]string{{"pid_mode", "hostPID"}, {"ipc_mode", "hostIPC"}} {
		if mode := w.pod.get(names[1]); c.isSet(mode) {
			config.setText(names[0], "host")
			c.once(Step, config, mode, needsPrivilege)
		}
	}
	switch kind := inherited("type", n.block("seccompProfile"), w.pod.block("securityContext").block("seccompProfile")); kind.text() {
	case "Unconfined":
		config.setText("seccomp", "unconfined")
		c.once(Step, config, kind, needsPrivilege)
	case "Localhost":
		c.once(Step, config, kind, `set seccomp = file("PROFILE.json"), and container.allow_privileged on the agent`)
	}
	capabilities := n.block("capabilities")
	if added := capabilities.texts("add"); len(added) > 0 {
		config.setList("cap_add", added)
		c.once(Step, config, capabilities, "capabilities beyond Docker's defaults must be in the agent's container.allow_capabilities")
	}
	config.setList("cap_drop", capabilities.texts("drop"))
}

var sleepCommand = regexp.MustCompile(`^(?:\S*sh -\w*c )?(?:\S*/)?sleep (\d{1,6})s?;?\s*$`)

// stopping converts the grace period, and a preStop hook that only sleeps.
func (c *kubeNamespace) stopping(w *workload, task *block, lifecycle *node) {
	hook, delay := lifecycle.peek("preStop"), -1
	var command []string
	for _, arg := range hook.peek("exec").peek("command").items() {
		command = append(command, arg.text())
	}
	if text := submatch(sleepCommand, strings.Join(command, " ")); text != "" {
		delay, _ = strconv.Atoi(text)
	}
	if delay = c.integer(hook.peek("sleep").peek("seconds"), delay); delay >= 0 {
		hook.ignore()
		task.setText("shutdown_delay", seconds(delay))
	}
	task.setText("kill_timeout", seconds(max(1, c.integer(w.pod.get("terminationGracePeriodSeconds"), 30)-max(0, delay))))
	c.killSignal(task, lifecycle.get("stopSignal"), lifecycle.get("stopSignal").text())
}

func (c *kubeNamespace) containerResources(w *workload, task *block, n *node) {
	b, requests, limits := task.section("resources"), n.block("requests"), n.block("limits")
	// A limit is also the default of its request.
	amounts := func(name string) (request, limit float64) {
		limit = c.quantity(limits.get(name))
		if n := requests.get(name); n != nil {
			return c.quantity(n), limit
		}
		return limit, limit
	}
	millicores := func(cores float64) string { return fmt.Sprintf("%.0fm", math.Max(1, cores*1000)) }
	cpu, cpuLimit := amounts("cpu")
	b.setText("cpu", millicores(cmp.Or(cpu, 0.01)))
	if cpuLimit > 0 {
		task.section("config").setText("cpu_max", millicores(cpuLimit))
	}
	memory, memoryLimit := amounts("memory")
	b.setText("memory", formatSize(cmp.Or(memory, min(composeMemory, cmp.Or(memoryLimit, composeMemory)))))
	if memoryLimit == 0 {
		b.setText("memory_max", unlimitedMemory)
	} else if memoryLimit != memory {
		b.setText("memory_max", formatSize(memoryLimit))
	}
	b.setExpr("pids", unlimitedPIDs)
	disk, diskLimit := amounts("ephemeral-storage")
	w.disk += max(disk, diskLimit)
	for _, limit := range limits.items() {
		size, isPages := strings.CutPrefix(limit.name, "hugepages-")
		switch page, _ := parseQuantity(size); {
		case isPages && page >= 1<<20:
			if _, total := amounts(limit.name); total > 0 {
				b.add("hugepages", formatSize(page)).setInt("count", int(math.Ceil(total/page)))
			}
		case strings.HasSuffix(limit.name, ".com/gpu"):
			if _, count := amounts(limit.name); count > 0 {
				b.add("device", "gpu").setInt("count", int(count))
			}
		}
	}
}

// probes converts a container's probes to checks, which registerServices adds to the services.
func (c *kubeNamespace) probes(w *workload, task *block, n *node, env *environment) {
	startup, startPeriod := n.peek("startupProbe"), 0
	if len(startup.items()) > 0 {
		startPeriod = c.integer(startup.peek("initialDelaySeconds"), 0) + c.integer(startup.peek("failureThreshold"), 3)*c.integer(startup.peek("periodSeconds"), 10)
	}
	readiness, liveness := n.block("readinessProbe"), n.block("livenessProbe")
	if len(readiness.items()) == 0 && len(startup.items()) > 0 {
		readiness = n.block("startupProbe")
		c.remark(Info, task, startup, "it becomes a readiness check, which keeps running after the start")
	} else if startup.ignore(); len(startup.items()) > 0 {
		c.remark(Info, task, startup, "it is not run, but its time limit becomes the start_period of the liveness check")
	}
	if b := c.probe(w, task, readiness, env, "ready", 0); b != nil {
		w.readiness = append(w.readiness, b)
	}
	if b := c.probe(w, task, liveness, env, "live", startPeriod); b != nil {
		b.setText("on", "liveness")
		w.liveness = append(w.liveness, b)
	}
}

func (c *kubeNamespace) probe(w *workload, task *block, n *node, env *environment, suffix string, startPeriod int) *block {
	b := &block{kind: "check", label: validName(task.label, maxName-6) + "-" + suffix}
	handler := cmp.Or(n.block("exec"), n.block("httpGet"), n.block("tcpSocket"), n.block("grpc"))
	if handler == nil {
		return nil
	}
	b.setText("type", map[string]string{"exec": "script", "httpGet": "http", "tcpSocket": "tcp", "grpc": "grpc"}[handler.name])
	b.setText("task", task.label)
	if handler.name != "exec" {
		number := w.portNumber(handler.get("port").text())
		if number == 0 {
			c.drop(task, n, "the pod has no port %.40q", handler.peek("port").text())
			return nil
		}
		b.setText("port", w.port(number, ""))
	}
	c.probeHandler(b, handler, env)
	b.setText("interval", seconds(cmp.Or(c.integer(n.get("periodSeconds"), 0), 10)))
	b.setText("timeout", seconds(cmp.Or(c.integer(n.get("timeoutSeconds"), 0), 1)))
	if startPeriod += c.integer(n.get("initialDelaySeconds"), 0); startPeriod > 0 {
		b.setText("start_period", seconds(startPeriod))
	}
	const maxThreshold = 1000
	for _, names := range [][2]string{{"failure_threshold", "failureThreshold"}, {"success_threshold", "successThreshold"}} {
		if count := c.integer(n.get(names[1]), 0); count > 0 {
			b.setInt(names[0], min(count, maxThreshold))
		}
	}
	return b
}

func (c *kubeNamespace) probeHandler(b *block, n *node, env *environment) {
	var command []string
	for _, arg := range n.all(scalarNode, "command") {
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
	b.setList("command", command)
	b.setText("grpc_service", n.get("service").text())
	if path := n.get("path").text(); path != "" {
		b.setText("path", "/"+strings.TrimPrefix(path, "/"))
	}
	if n.get("scheme").text() == "HTTPS" {
		b.setExpr("tls", "true")
		b.setExpr("tls_skip_verify", "true")
	}
	for _, header := range n.blocks("httpHeaders") {
		b.setEntry("headers", header.get("name").text(), header.get("value").text())
	}
}
