package convert

import (
	"cmp"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// composeMemory is the reservation of a service that has none. Berth needs one to place it.
const composeMemory = 128 << 20

// literal escapes text so that the agent does not interpolate it.
func literal(text string) string { return strings.ReplaceAll(text, "${", "$${") }

// values returns a service's texts as they are written in env or config.
func (c *compose) values(n *node, texts ...string) []string {
	hostNames := c.hostNames(n)
	for i, text := range texts {
		texts[i] = hostNames.Replace(literal(text))
	}
	return texts
}

func (c *compose) task(g *composeGroup, n *node, name string) *block {
	b := g.out.add("task", name)
	b.setText("driver", "container")
	b.copy(n, "user")
	c.killSignal(b, n.get("stop_signal"), n.get("stop_signal").text())
	b.setText("kill_timeout", cmp.Or(n.get("stop_grace_period").text(), "10s"))
	c.image(g, b.section("config"), n)
	c.config(g, b, n)
	for _, file := range c.missingFiles[n.name] {
		c.remark(Step, b, n, "the env file %s does not exist, so its variables are missing; create it and convert again", file)
	}
	hostNames := c.hostNames(n)
	for _, entry := range n.entries("environment") {
		c.setEnv(b, entry, entry.name, hostNames.Replace(literal(entry.text())))
	}
	c.resources(b, n)
	c.logging(b, n.block("logging"), "driver", "options")
	c.caddySites(b, n)
	if host := n.peek("environment").peek("VIRTUAL_HOST"); host != nil && !c.hasBalancer {
		c.note(b, host, "nginx-proxy cannot see Berth's containers; if it serves this host, write a server block that passes requests to %s", c.serviceHost(n))
	}
	for _, label := range slices.Concat(n.peek("labels").items(), n.peek("deploy").peek("labels").items()) {
		label.used = label.used || c.hasBalancer && routingLabel.MatchString(label.name)
	}
	c.labels(b, n)
	c.labels(b, n.block("deploy"))
	c.shipperStep(b, n, n.peek("image").text())
	c.ignoreSocket = n == c.proxy || c.labelProxy(b, n)
	for _, key := range []string{"environment", "command", "entrypoint"} {
		if values := n.peek(key); values != nil && !c.ignoreSocket {
			values.walk(func(value string) { c.dockerClient(b, values, value) })
		}
	}
	c.storage(g, b, n)
	n.texts("profiles") // the service is active
	n.get("attach")     // applies only to the output of docker compose up
	if mode := n.block("deploy").get("mode"); mode != nil && mode.text() != "replicated" {
		c.omit(Info, b, mode, "only Swarm uses it; for one instance per node, write a system job")
	}
	return b
}

func (c *compose) image(g *composeGroup, b *block, n *node) {
	image := cmp.Or(n.get("image").text(), strings.ToLower(c.project.Name+"-"+n.name)) // the name that Compose builds
	b.setText("image", image)
	c.omit(Step, b, n.block("build"), "Berth does not build images; run docker compose %sbuild %s, push %s to a registry and set image", c.fileFlags(), n.name, image)
	policy := n.peek("pull_policy")
	builtByOther := slices.ContainsFunc(c.services.children, func(other *node) bool {
		return other.peek("build") != nil && cmp.Or(other.peek("image").text(), strings.ToLower(c.project.Name+"-"+other.name)) == image
	})
	if n.peek("build") == nil && policy.text() != "always" && (policy.text() == "never" || policy.text() == "build" || builtByOther || isLocalImage(image)) {
		c.localImage(b, cmp.Or(n.peek("image"), n), image)
	}
	switch policy.text() {
	case "always", "never", "missing":
		b.copy(n, "pull_policy")
	case "build":
		policy.used = true
	}
	skipDefault(n, "platform", "linux")
	if platform := strings.Split(n.peek("platform").text(), "/"); len(platform) >= 2 && platform[0] == "linux" {
		n.get("platform")
		constraint := g.out.add("constraint", "")
		constraint.setText("attribute", "node.arch")
		constraint.setText("value", goArch(platform[1]))
	}
}

// fileFlags returns the flags with which docker compose reads the same files.
func (c *compose) fileFlags() (flags string) {
	name := filepath.Base(c.opts.Filename)
	if len(c.opts.Overrides) == 0 && (c.listed || c.opts.Dir == "" || c.opts.Filename == "" || slices.Contains(composeFileNames, name)) {
		return ""
	}
	flags = "-f " + c.opts.Filename + " "
	for _, file := range c.opts.Overrides {
		if file.Name != os.DevNull {
			flags += "-f " + file.Name + " "
		}
	}
	return flags
}

// composeFileNames holds the files that docker compose reads by default.
var composeFileNames = []string{"compose.yaml", "compose.yml", "docker-compose.yaml", "docker-compose.yml"}

func (c *compose) config(g *composeGroup, task *block, n *node) {
	b := task.section("config")
	if entrypoint := c.values(n, n.texts("entrypoint")...); len(entrypoint) > 0 {
		b.setList("entrypoint", entrypoint)
	} else if n.peek("entrypoint") != nil {
		b.setList("entrypoint", []string{""})
	}
	args := c.values(n, n.texts("command")...)
	if n == c.proxy {
		args = c.proxyArgs(task, n, args)
	}
	b.setList("args", args)
	if command := n.peek("command"); command != nil && !b.has("args") && !b.has("entrypoint") {
		c.note(b, command, "an empty command does not clear the image's CMD; set entrypoint to do that")
	}
	b.setText("work_dir", absolute(n.get("working_dir").text()))
	b.copy(n, "init", "tty")
	b.set("interactive", n.get("stdin_open"))
	if runtime := n.get("runtime"); runtime.text() != "nvidia" {
		c.runtime(b, runtime)
	}
	b.set("read_only_rootfs", n.get("read_only"))
	if bytes := amount(n.get("shm_size")); bytes > 0 {
		b.setText("shm_size", formatSize(bytes))
	}
	c.privileges(b, n)
	c.namespaces(b, n, "pid", "ipc")
	c.devices(b, n.blocks("devices"), func(d *node) string {
		return deviceText(d.get("source").text(), d.get("target").text(), d.get("permissions").text())
	})
	ulimits := n.block("ulimits")
	for _, limit := range ulimits.items() {
		limit.used = true
		b.setEntry("ulimits", limit.name, cmp.Or(limit.text(), cmp.Or(limit.get("soft").text(), "0")+":"+cmp.Or(limit.get("hard").text(), "0")))
	}
	for _, entry := range n.entries("sysctls") {
		c.sysctl(b, entry, entry.name, entry.text(), g.bridged)
	}
	for _, tmpfs := range n.all(scalarNode, "tmpfs") {
		c.tmpfs(b, tmpfs, tmpfs.text())
	}
}

// amount returns a number of bytes or CPUs, or 0.
func amount(n *node) float64 {
	x, _ := strconv.ParseFloat(n.text(), 64) // the loader has validated it
	return x
}

func (c *compose) resources(task *block, n *node) {
	b, resources := task.section("resources"), n.block("deploy").block("resources")
	if placement := n.block("deploy").peek("placement"); len(placement.items()) == 0 {
		placement.ignore() // the loader adds an empty one
	}
	limits, reservations := resources.block("limits"), resources.block("reservations")
	c.cpu(task, n, limits, reservations)
	reserved := max(amount(reservations.get("memory")), amount(n.get("mem_reservation")))
	limit := max(amount(limits.get("memory")), amount(n.get("mem_limit")))
	if limit > 0 {
		b.setText("memory", formatSize(min(cmp.Or(reserved, composeMemory), limit)))
		b.setText("memory_max", formatSize(limit))
	} else {
		b.setText("memory", formatSize(cmp.Or(reserved, composeMemory)))
		b.setText("memory_max", unlimitedMemory)
		c.once(Info, b, n, "memory_max = %q stands for no limit; set memory to what the service needs, so that it is reserved", unlimitedMemory)
	}
	if swap := n.get("memswap_limit"); swap != nil && amount(swap) != limit {
		c.omit(Step, b, swap, "tasks do not swap; if the service needs more than its memory limit, add the swap to memory_max")
	}
	b.setExpr("pids", unlimitedPIDs)
	if pids := cmp.Or(limits.get("pids"), n.get("pids_limit")); amount(pids) > 0 {
		b.set("pids", pids)
	}
	c.gpus(b, n, reservations)
}

// cpu converts the limit, which Docker does not reserve, and the reservation or relative weight.
func (c *compose) cpu(task *block, n, limits, reservations *node) {
	const defaultShares, defaultPeriod, defaultCores = 1024, 100_000, 0.1
	millicores := func(cores float64) string { return fmt.Sprintf("%.0fm", math.Max(1, cores*1000)) }
	quota := amount(n.get("cpu_quota")) / cmp.Or(amount(n.get("cpu_period")), defaultPeriod)
	if limit := max(amount(limits.get("cpus")), amount(n.get("cpus")), quota); limit > 0 {
		task.section("config").setText("cpu_max", millicores(limit))
	}
	if reserved := cmp.Or(amount(reservations.get("cpus")), amount(n.get("cpu_shares"))/defaultShares*defaultCores); reserved > 0 {
		task.section("resources").setText("cpu", millicores(reserved))
	}
}

func (c *compose) gpus(b *block, n, reservations *node) {
	if runtime := n.peek("runtime"); runtime.text() == "nvidia" && len(reservations.blocks("devices"))+len(n.blocks("gpus")) == 0 {
		c.remark(Step, b.add("device", "gpu"), runtime, "one GPU is requested; if the service used more, set count to their number")
	}
	for _, device := range slices.Concat(reservations.blocks("devices"), n.blocks("gpus")) {
		if capabilities := device.texts("capabilities"); device.name != "gpus" && !slices.Contains(capabilities, "gpu") {
			device.used = false
			continue
		}
		device.get("driver")
		gpu := b.add("device", "gpu")
		if c.gpuUsers[n] = true; len(c.gpuUsers) > 1 || c.replicas(n) > 1 {
			c.once(Step, gpu, device, "Docker lets containers share a GPU, but each task now needs its own; to share one, replace count with a share, such as share = 0.5")
		}
		if count := device.get("count"); amount(count) > 0 {
			gpu.set("count", count)
		} else if ids := device.texts("device_ids"); len(ids) > 0 {
			gpu.setExpr("count", strconv.Itoa(len(ids)))
			c.remark(Step, gpu, device, "the scheduler chooses the GPUs; if the node has several models, set model to that of GPU %s", strings.Join(ids, ", "))
		} else {
			c.remark(Step, gpu, device, "one GPU is requested; if the node has more, set count to their number")
		}
	}
}
