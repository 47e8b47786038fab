package convert

import (
	"cmp"
	"fmt"
	"math"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/berthd/berth/jobspec"
)

// Compose has no memory limit by default, but Berth needs a reservation and a limit.
const (
	composeMemory    = 128 << 20
	composeMemoryMax = 2 << 30
)

// literal escapes text so that the agent does not interpolate it.
func literal(text string) string { return strings.ReplaceAll(text, "${", "$${") }

func literals(texts []string) []string {
	for i, text := range texts {
		texts[i] = literal(text)
	}
	return texts
}

func (c *compose) task(g *composeGroup, n *node, name string) *block {
	b := g.out.add("task", name)
	b.setText("driver", "container")
	b.copy(n, "user")
	b.setText("kill_signal", signalName(n.get("stop_signal").text()))
	b.setText("kill_timeout", cmp.Or(n.get("stop_grace_period").text(), "10s"))
	c.config(g, b.section("config"), n)
	for _, entry := range n.entries("environment") {
		b.setEntry("env", entry.name, literal(entry.text()))
	}
	c.resources(b, n)
	for _, volume := range n.blocks("volumes") {
		c.volume(g, b, volume)
	}
	for _, secret := range n.blocks("secrets") {
		c.secret(b, secret)
	}
	for _, config := range n.blocks("configs") {
		c.configFile(b, config)
	}
	c.dependencies(b, n)
	return b
}

func (c *compose) config(g *composeGroup, b *block, n *node) {
	image := cmp.Or(n.get("image").text(), c.name+"-"+dnsLabel(n.name))
	b.setText("image", image)
	if build := n.block("build"); build != nil {
		c.drop(b, build, "Berth does not build images; build %s, push it to a registry and set image", image)
	}
	if policy := n.peek("pull_policy"); slices.Contains([]string{"always", "never", "missing"}, policy.text()) {
		b.copy(n, "pull_policy")
	}
	if entrypoint := literals(n.texts("entrypoint")); len(entrypoint) > 0 {
		b.setList("entrypoint", entrypoint)
	} else if n.peek("entrypoint") != nil {
		b.setList("entrypoint", []string{""})
	}
	b.setList("args", literals(n.texts("command")))
	b.setText("work_dir", absolute(n.get("working_dir").text()))
	b.copy(n, "init", "runtime")
	b.set("read_only_rootfs", n.get("read_only"))
	if bytes := amount(n.get("shm_size")); bytes > 0 {
		b.setText("shm_size", formatSize(bytes))
	}
	c.privileges(b, n)
	ulimits := n.block("ulimits")
	for _, limit := range ulimits.items() {
		limit.used = true
		b.setEntry("ulimits", limit.name, cmp.Or(limit.text(), cmp.Or(limit.get("soft").text(), "0")+":"+cmp.Or(limit.get("hard").text(), "0")))
	}
	for _, entry := range n.entries("sysctls") {
		c.sysctl(b, entry, entry.name, entry.text(), g.bridged)
	}
	for _, tmpfs := range n.all(scalarNode, "tmpfs") {
		target, options, _ := strings.Cut(tmpfs.text(), ":")
		t := b.add("tmpfs", "")
		t.setText("path", target)
		if options != "" {
			c.note(t, tmpfs, "the options %s are not converted", options)
		}
	}
	if platform := strings.Split(n.peek("platform").text(), "/"); len(platform) == 2 && platform[0] == "linux" {
		n.get("platform")
		constraint := g.out.add("constraint", "")
		constraint.setText("attribute", "node.arch")
		constraint.setText("value", platform[1])
	}
}

// amount returns a number of bytes or CPUs, or 0.
func amount(n *node) float64 {
	x, _ := strconv.ParseFloat(n.text(), 64) // the loader has validated it
	return x
}

func (c *compose) resources(task *block, n *node) {
	b, resources := task.section("resources"), n.block("deploy").block("resources")
	n.block("deploy").block("placement") // the loader adds an empty one
	limits, reservations := resources.block("limits"), resources.block("reservations")
	if limit := max(amount(limits.get("cpus")), amount(n.get("cpus"))); limit > 0 {
		b.setText("cpu", fmt.Sprintf("%.0fm", math.Max(1, limit*1000)))
		task.section("config").setExpr("cpu_hard_limit", "true")
	} else if reserved := amount(reservations.get("cpus")); reserved > 0 {
		b.setText("cpu", fmt.Sprintf("%.0fm", math.Max(1, reserved*1000)))
	}
	reserved := max(amount(reservations.get("memory")), amount(n.get("mem_reservation")))
	limit := max(amount(limits.get("memory")), amount(n.get("mem_limit")))
	if limit <= 0 {
		limit = max(composeMemoryMax, reserved)
		c.noteOnce(b, n, "services without a memory limit get %s; adjust memory_max", formatSize(composeMemoryMax))
	}
	b.setText("memory", formatSize(min(cmp.Or(reserved, composeMemory), limit)))
	b.setText("memory_max", formatSize(limit))
	if pids := cmp.Or(limits.get("pids"), n.get("pids_limit")); amount(pids) > 0 {
		b.set("pids", pids)
	}
	for _, device := range slices.Concat(reservations.blocks("devices"), n.blocks("gpus")) {
		if capabilities := device.texts("capabilities"); device.name != "gpus" && !slices.Contains(capabilities, "gpu") {
			device.used = false
			continue
		}
		device.get("driver")
		gpu := b.add("device", "gpu")
		if count := device.get("count"); amount(count) > 0 {
			gpu.set("count", count)
		} else {
			c.note(gpu, device, "one GPU is requested instead of all; set count")
		}
	}
}

func (c *compose) volume(g *composeGroup, task *block, n *node) {
	config := task.section("config")
	source, target, readOnly := n.get("source").text(), absolute(n.get("target").text()), n.get("read_only").text() == "true"
	switch kind := n.get("type").text(); {
	case kind == "bind":
		n.block("bind").get("create_host_path")
		c.propagation(config, c.hostMount(config, n, source, target, readOnly), n, n.block("bind").get("propagation").text())
	case kind == "tmpfs":
		tmpfs := config.add("tmpfs", "")
		tmpfs.setText("path", target)
		if bytes := amount(n.block("tmpfs").get("size")); bytes > 0 {
			tmpfs.setText("size", formatSize(bytes))
		}
	case kind == "volume" && source != "":
		n.block("volume")
		mount := task.add("volume_mount", "")
		mount.setText("volume", c.claim(g, source))
		mount.setText("destination", target)
		if readOnly {
			mount.setExpr("read_only", "true")
		}
	default:
		c.drop(task, n, "%s is not on a named volume, so it is reset when the task restarts", target)
	}
}

// claim adds a named volume to the group and returns its label.
func (c *compose) claim(g *composeGroup, name string) string {
	if b := g.volumes[name]; b != nil {
		return b.label
	}
	b := g.out.add("volume", validName(name, maxName))
	g.volumes[name] = b
	n := cmp.Or(c.root.block("volumes").block(name), &node{name: name})
	source := validName(cmp.Or(n.get("name").text(), name), maxName)
	b.setText("source", source)
	b.setText("access", "shared")
	n.get("external")
	if n.peek("driver").text() == "local" {
		n.get("driver")
	}
	c.noteOnce(b, n, "create the volume first: berth volume create %s", source)
	return b.label
}

// secret converts a secret to a template that reads a variable, so that its value is not in the spec.
func (c *compose) secret(task *block, n *node) {
	name := n.get("source").text()
	definition := c.root.block("secrets").peek(name)
	definition.ignore()
	file, variable := "${BERTH_SECRETS_DIR}/"+validName(name, maxName), c.name+"/"+validName(name, maxName)
	b := task.add("template", "")
	c.note(b, n, "store the secret first: berth var put %s value=@%s", variable, cmp.Or(definition.peek("file").text(), "FILE"))
	b.setText("destination", file)
	b.setText("data", fmt.Sprintf("{{ (var %q).value }}", variable))
	target := cmp.Or(n.get("target").text(), name)
	if !path.IsAbs(target) {
		target = "/run/secrets/" + target
	}
	addMount(task.section("config"), file, target, true)
}

// configFile converts a config to a template that contains its text.
func (c *compose) configFile(task *block, n *node) {
	name := n.get("source").text()
	c.root.block("configs").peek(name).ignore()
	definition := c.project.Configs[name]
	text := definition.Content
	if info, err := os.Stat(definition.File); err == nil && info.Mode().IsRegular() && info.Size() <= jobspec.MaxText && c.opts.Dir != "" {
		data, _ := os.ReadFile(definition.File) // reported below as unreadable
		text = string(data)
	}
	if text == "" || !utf8.ValidString(text) {
		c.drop(task, n, "config %q is external, unreadable, binary or larger than %d KiB", name, jobspec.MaxText>>10)
		return
	}
	file := "configs/" + validName(name, maxName)
	b := task.add("template", "")
	b.setText("destination", file)
	b.setText("data", strings.ReplaceAll(text, "{{", `{{"{{"}}`))
	addMount(task.section("config"), file, absolute(cmp.Or(n.get("target").text(), name)), true)
}

// dependencies delays the task with a template, which waits until each dependency has a ready instance.
func (c *compose) dependencies(task *block, n *node) {
	var waits []string
	for _, dependency := range n.block("depends_on").items() {
		dependency.used = true
		dependency.get("condition") // a ready instance has passed its health check
		dependency.get("required")
		switch {
		case c.oneShot[dependency.name] && c.oneShot[n.name]:
			c.drop(task, dependency, "a prestart task cannot wait for another one; merge the two")
		case c.oneShot[dependency.name]:
		case c.services.peek(dependency.name) != nil:
			waits = append(waits, fmt.Sprintf("{{ if service %q %q }}{{ end }}", c.name, dependency.name))
		}
	}
	if len(waits) > 0 {
		b := task.add("template", "")
		b.setText("destination", "depends_on")
		b.setText("change_mode", "none")
		b.setText("data", strings.Join(waits, ""))
	}
}
