package compose

import (
	"cmp"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/berthd/berth/internal/workload/convert/translate"
)

// values returns a service's texts as they are written in env or config.
func (c *compose) values(n *translate.Node, texts ...string) []string {
	hostNames := c.hostNames(n)
	for i, text := range texts {
		texts[i] = hostNames.Replace(translate.Literal(text))
	}
	return texts
}

func (c *compose) task(g *composeGroup, n *translate.Node, name string) *translate.Block {
	b := g.out.Add("task", name)
	b.SetText("driver", "container")
	b.Copy(n, "user")
	c.KillSignal(b, n.Get("stop_signal"), n.Get("stop_signal").Text())
	b.SetText("kill_timeout", cmp.Or(n.Get("stop_grace_period").Text(), "10s"))
	c.image(g, b.Section("config"), n)
	c.config(g, b, n)
	for _, file := range c.missingFiles[n.Name] {
		c.Remark(translate.Step, b, n, "the env file %s does not exist, so its variables are missing; create it and convert again", file)
	}
	hostNames := c.hostNames(n)
	for _, entry := range n.Entries("environment") {
		c.SetEnv(b, entry, entry.Name, hostNames.Replace(translate.Literal(entry.Text())))
	}
	c.resources(b, n)
	c.Logging(b, n.Block("logging"), "driver", "options")
	c.caddySites(b, n)
	if host := n.Peek("environment").Peek("VIRTUAL_HOST"); host != nil && !c.hasBalancer {
		c.Note(b, host, "nginx-proxy cannot see Berth's containers; if it serves this host, write a server block that passes requests to %s", c.serviceHost(n))
	}
	for _, label := range slices.Concat(n.Peek("labels").Items(), n.Peek("deploy").Peek("labels").Items()) {
		label.Used = label.Used || c.hasBalancer && translate.RoutingLabel.MatchString(label.Name)
	}
	c.Labels(b, n)
	c.Labels(b, n.Block("deploy"))
	c.ShipperStep(b, n, n.Peek("image").Text())
	c.IgnoreSocket = n == c.proxy || c.labelProxy(b, n)
	for _, key := range []string{"environment", "command", "entrypoint"} {
		if values := n.Peek(key); values != nil && !c.IgnoreSocket {
			values.Walk(func(value string) { c.dockerClient(b, values, value) })
		}
	}
	c.storage(g, b, n)
	n.Texts("profiles") // the service is active
	n.Get("attach")     // applies only to the output of docker compose up
	if mode := n.Block("deploy").Get("mode"); mode != nil && mode.Text() != "replicated" {
		c.Omit(translate.Info, b, mode, "only Swarm uses it; for one instance per node, write a system job")
	}
	return b
}

func (c *compose) image(g *composeGroup, b *translate.Block, n *translate.Node) {
	image := cmp.Or(n.Get("image").Text(), strings.ToLower(c.project.Name+"-"+n.Name)) // the name that Compose builds
	b.SetText("image", image)
	c.Omit(translate.Step, b, n.Block("build"), "Berth does not build images; run docker compose %sbuild %s, push %s to a registry and set image", c.fileFlags(), n.Name, image)
	policy := n.Peek("pull_policy")
	builtByOther := slices.ContainsFunc(c.services.Children, func(other *translate.Node) bool {
		return other.Peek("build") != nil && cmp.Or(other.Peek("image").Text(), strings.ToLower(c.project.Name+"-"+other.Name)) == image
	})
	if n.Peek("build") == nil && policy.Text() != "always" && (policy.Text() == "never" || policy.Text() == "build" || builtByOther || translate.IsLocalImage(image)) {
		c.LocalImage(b, cmp.Or(n.Peek("image"), n), image)
	}
	switch policy.Text() {
	case "always", "never", "missing":
		b.Copy(n, "pull_policy")
	case "build":
		policy.Used = true
	}
	translate.SkipDefault(n, "platform", "linux")
	if platform := strings.Split(n.Peek("platform").Text(), "/"); len(platform) >= 2 && platform[0] == "linux" {
		n.Get("platform")
		constraint := g.out.Add("constraint", "")
		constraint.SetText("attribute", "node.arch")
		constraint.SetText("value", translate.GoArch(platform[1]))
	}
}

// fileFlags returns the flags with which docker compose reads the same files.
func (c *compose) fileFlags() (flags string) {
	name := filepath.Base(c.Opts.Filename)
	if len(c.Opts.Overrides) == 0 && (c.listed || c.Opts.Dir == "" || c.Opts.Filename == "" || slices.Contains(composeFileNames, name)) {
		return ""
	}
	flags = "-f " + c.Opts.Filename + " "
	for _, file := range c.Opts.Overrides {
		if file.Name != os.DevNull {
			flags += "-f " + file.Name + " "
		}
	}
	return flags
}

// composeFileNames holds the files that docker compose reads by default.
var composeFileNames = []string{"compose.yaml", "compose.yml", "docker-compose.yaml", "docker-compose.yml"}

func (c *compose) config(g *composeGroup, task *translate.Block, n *translate.Node) {
	b := task.Section("config")
	if entrypoint := c.values(n, n.Texts("entrypoint")...); len(entrypoint) > 0 {
		b.SetList("entrypoint", entrypoint)
	} else if n.Peek("entrypoint") != nil {
		b.SetList("entrypoint", []string{""})
	}
	args := c.values(n, n.Texts("command")...)
	if n == c.proxy {
		args = c.proxyArgs(task, n, args)
	}
	b.SetList("args", args)
	if command := n.Peek("command"); command != nil && !b.Has("args") && !b.Has("entrypoint") {
		c.Note(b, command, "an empty command does not clear the image's CMD; set entrypoint to do that")
	}
	b.SetText("work_dir", translate.Absolute(n.Get("working_dir").Text()))
	b.Copy(n, "init", "tty")
	b.Set("interactive", n.Get("stdin_open"))
	if runtime := n.Get("runtime"); runtime.Text() != "nvidia" {
		c.Runtime(b, runtime)
	}
	b.Set("read_only_rootfs", n.Get("read_only"))
	if bytes := amount(n.Get("shm_size")); bytes > 0 {
		b.SetText("shm_size", translate.FormatSize(bytes))
	}
	c.Privileges(b, n)
	c.Namespaces(b, n, "pid", "ipc")
	c.Devices(b, n.Blocks("devices"), func(d *translate.Node) string {
		return translate.DeviceText(d.Get("source").Text(), d.Get("target").Text(), d.Get("permissions").Text())
	})
	ulimits := n.Block("ulimits")
	for _, limit := range ulimits.Items() {
		limit.Used = true
		b.SetEntry("ulimits", limit.Name, cmp.Or(limit.Text(), cmp.Or(limit.Get("soft").Text(), "0")+":"+cmp.Or(limit.Get("hard").Text(), "0")))
	}
	for _, entry := range n.Entries("sysctls") {
		c.Sysctl(b, entry, entry.Name, entry.Text(), g.bridged)
	}
	for _, tmpfs := range n.All(translate.ScalarNode, "tmpfs") {
		c.Tmpfs(b, tmpfs, tmpfs.Text())
	}
}

// amount returns a number of bytes or CPUs, or 0.
func amount(n *translate.Node) float64 {
	x, _ := strconv.ParseFloat(n.Text(), 64) // the loader has validated it
	return x
}

func (c *compose) resources(task *translate.Block, n *translate.Node) {
	b, resources := task.Section("resources"), n.Block("deploy").Block("resources")
	if placement := n.Block("deploy").Peek("placement"); len(placement.Items()) == 0 {
		placement.Ignore() // the loader adds an empty one
	}
	limits, reservations := resources.Block("limits"), resources.Block("reservations")
	c.cpu(task, n, limits, reservations)
	reserved := max(amount(reservations.Get("memory")), amount(n.Get("mem_reservation")))
	limit := max(amount(limits.Get("memory")), amount(n.Get("mem_limit")))
	if limit > 0 {
		b.SetText("memory", translate.FormatSize(min(cmp.Or(reserved, translate.ComposeMemory), limit)))
		b.SetText("memory_max", translate.FormatSize(limit))
	} else {
		b.SetText("memory", translate.FormatSize(cmp.Or(reserved, translate.ComposeMemory)))
		b.SetText("memory_max", translate.UnlimitedMemory)
		c.Once(translate.Info, b, n, "memory_max = %q stands for no limit; set memory to what the service needs, so that it is reserved", translate.UnlimitedMemory)
	}
	if swap := n.Get("memswap_limit"); swap != nil && amount(swap) != limit {
		c.Omit(translate.Step, b, swap, "tasks do not swap; if the service needs more than its memory limit, add the swap to memory_max")
	}
	b.SetExpr("pids", translate.UnlimitedPIDs)
	if pids := cmp.Or(limits.Get("pids"), n.Get("pids_limit")); amount(pids) > 0 {
		b.Set("pids", pids)
	}
	c.gpus(b, n, reservations)
}

// cpu converts the limit, which Docker does not reserve, and the reservation or relative weight.
func (c *compose) cpu(task *translate.Block, n, limits, reservations *translate.Node) {
	const defaultShares, defaultPeriod, defaultCores = 1024, 100_000, 0.1
	millicores := func(cores float64) string { return fmt.Sprintf("%.0fm", math.Max(1, cores*1000)) }
	quota := amount(n.Get("cpu_quota")) / cmp.Or(amount(n.Get("cpu_period")), defaultPeriod)
	if limit := max(amount(limits.Get("cpus")), amount(n.Get("cpus")), quota); limit > 0 {
		task.Section("config").SetText("cpu_max", millicores(limit))
	}
	if reserved := cmp.Or(amount(reservations.Get("cpus")), amount(n.Get("cpu_shares"))/defaultShares*defaultCores); reserved > 0 {
		task.Section("resources").SetText("cpu", millicores(reserved))
	}
}

func (c *compose) gpus(b *translate.Block, n, reservations *translate.Node) {
	if runtime := n.Peek("runtime"); runtime.Text() == "nvidia" && len(reservations.Blocks("devices"))+len(n.Blocks("gpus")) == 0 {
		c.Remark(translate.Step, b.Add("device", "gpu"), runtime, "one GPU is requested; if the service used more, set count to their number")
	}
	for _, device := range slices.Concat(reservations.Blocks("devices"), n.Blocks("gpus")) {
		if capabilities := device.Texts("capabilities"); device.Name != "gpus" && !slices.Contains(capabilities, "gpu") {
			device.Used = false
			continue
		}
		device.Get("driver")
		gpu := b.Add("device", "gpu")
		if c.gpuUsers[n] = true; len(c.gpuUsers) > 1 || c.replicas(n) > 1 {
			c.Once(translate.Step, gpu, device, "Docker lets containers share a GPU, but each task now needs its own; to share one, replace count with a share, such as share = 0.5")
		}
		if count := device.Get("count"); amount(count) > 0 {
			gpu.Set("count", count)
		} else if ids := device.Texts("device_ids"); len(ids) > 0 {
			gpu.SetExpr("count", strconv.Itoa(len(ids)))
			c.Remark(translate.Step, gpu, device, "the scheduler chooses the GPUs; if the node has several models, set model to that of GPU %s", strings.Join(ids, ", "))
		} else {
			c.Remark(translate.Step, gpu, device, "one GPU is requested; if the node has more, set count to their number")
		}
	}
}
