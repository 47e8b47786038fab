package convert

import (
	"cmp"
	"fmt"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/berthd/berth/jobspec"
)

// composeMount is an entry of volumes, as a service sees it.
type composeMount struct {
	node         *node
	kind, target string
	// source is a path or the name of a volume. An anonymous volume is named after its service.
	source   string
	readOnly bool
	// perInstance is set if each replica has its own directory in the volume.
	perInstance bool
}

// mountsOf returns a service's mounts, including those of volumes_from. That setting implies a
// dependency, so there is no cycle.
func (c *compose) mountsOf(n *node) []composeMount {
	if mounts, ok := c.mounts[n.name]; ok {
		return mounts
	}
	var mounts []composeMount
	targets := map[string]bool{}
	add := func(m composeMount) {
		if !targets[m.target] {
			mounts, targets[m.target] = append(mounts, m), true
		}
	}
	for _, v := range n.blocks("volumes") {
		m := composeMount{node: v, kind: v.get("type").text(), target: absolute(v.get("target").text()), source: v.get("source").text(), readOnly: v.get("read_only").text() == "true"}
		if m.kind == "volume" && m.source == "" {
			m = c.anonymous(n, m)
		}
		add(m)
	}
	for _, from := range n.all(scalarNode, "volumes_from") {
		name, mode, _ := strings.Cut(from.text(), ":")
		other := c.services.peek(name)
		if from.used = other != nil && name != "container"; from.used {
			for _, m := range c.mountsOf(other) {
				m.readOnly = m.readOnly || mode == "ro"
				add(m)
			}
		}
	}
	taken := slices.Clone(mounts)
	for _, tmpfs := range c.project.Services[n.name].Tmpfs {
		target, _, _ := strings.Cut(tmpfs, ":")
		taken = append(taken, composeMount{target: absolute(target)})
	}
	if dir := unmountedDataDir(n.peek("image").text(), taken); dir != "" {
		image := n.peek("image")
		add(c.anonymous(n, composeMount{node: &node{name: image.name, path: image.path, line: image.line}, kind: "volume", target: dir}))
	}
	c.mounts[n.name] = mounts
	return mounts
}

// anonymous names the volume of a mount that has no source.
func (c *compose) anonymous(n *node, m composeMount) composeMount {
	m.source, m.perInstance = n.name+strings.ReplaceAll(m.target, "/", "-"), c.replicas(n) > 1
	return m
}

func (c *compose) replicas(n *node) int {
	service := c.project.Services[n.name]
	return service.GetScale()
}

// recordWrites records the volumes that a service of g writes to.
func (c *compose) recordWrites(g *composeGroup, n *node) {
	for _, m := range c.mountsOf(n) {
		if m.kind == "volume" && !m.readOnly {
			if c.writers[m.source] == nil {
				c.writers[m.source] = map[*composeGroup]bool{}
			}
			c.writers[m.source][g] = true
		}
	}
}

func (c *compose) storage(g *composeGroup, task *block, n *node) {
	mounts := c.mountsOf(n)
	for _, m := range mounts {
		if c.ignoreSocket && runtimeSocket.MatchString(m.source) {
			m.node.ignore()
			continue
		}
		c.mount(g, task, m)
	}
	if n.peek("read_only").text() != "true" {
		c.once(Info, task, n, "a restart discards the files that a container has written outside its volumes; to keep a directory, such as an image's VOLUME, mount a volume there")
	}
	for _, secret := range n.blocks("secrets") {
		c.secret(task, secret)
	}
	for _, config := range n.blocks("configs") {
		c.configFile(task, config)
	}
}

func (c *compose) mount(g *composeGroup, task *block, m composeMount) {
	n, config := m.node, task.section("config")
	n.get("consistency") // applies only to Docker Desktop
	if device := c.boundDevice(m); device != "" {
		n.block("volume")
		m.kind, m.source = "bind", device
	}
	switch m.kind {
	case "bind":
		options := n.block("bind")
		options.get("create_host_path")
		options.get("selinux") // containers have no SELinux labels
		c.propagation(config, c.hostMount(config, n, m.source, m.target, m.readOnly), n, options.get("propagation").text())
		g.sharesData = g.sharesData || !m.readOnly && !runtimeSocket.MatchString(m.source)
	case "tmpfs":
		options := n.block("tmpfs")
		addTmpfs(config, m.target, amount(options.get("size")), amount(options.get("mode")))
	case "volume":
		options, claim := n.block("volume"), c.claim(g, m)
		n.block("bind").get("selinux") // the loader stores the option z here
		b := task.add("volume_mount", "")
		b.setText("volume", claim.label)
		b.setText("destination", m.target)
		b.copy(options, "subpath")
		if m.perInstance {
			b.setText("subpath", "${BERTH_ALLOC_INDEX}")
		}
		if m.readOnly {
			b.setExpr("read_only", "true")
		}
		if options.get("nocopy").text() != "true" && !c.onlyReads(g, m.source) && !claim.has("type") {
			b.setExpr("populate", "true")
		}
	default:
		c.drop(task, n, "Berth has no mounts of type %s", m.kind)
		return
	}
	if m.kind != "tmpfs" && len(c.services.children) > 1 {
		c.once(Step, c.file.children[0], n, "if the cluster has several nodes, add a constraint on node.name for the node that has the volumes and paths")
	}
}

// boundDevice returns the host directory of a volume that the local driver bind-mounts, or "".
func (c *compose) boundDevice(m composeMount) string {
	options := c.project.Volumes[m.source].DriverOpts
	if m.kind != "volume" || !slices.Contains(strings.Split(options["o"], ","), "bind") || !path.IsAbs(options["device"]) {
		return ""
	}
	c.root.block("volumes").peek(m.source).ignore()
	return options["device"]
}

// onlyReads reports whether g reads a volume that other groups write.
func (c *compose) onlyReads(g *composeGroup, volume string) bool {
	return len(c.writers[volume]) > 0 && !c.writers[volume][g]
}

var (
	mountPassword = regexp.MustCompile(`(pass(?:word)?=)[^,]*`)
	plainWord     = regexp.MustCompile(`^[\w@%+=:,./-]+$`)
)

// shellWord quotes text if a shell would not read it as one literal word.
func shellWord(text string) string {
	if plainWord.MatchString(text) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}

// mountSource returns the source and options of a volume of Docker's local driver. Docker passes an
// NFS server to the kernel in the option addr, whereas mount.nfs reads it from the device.
func mountSource(kind, list, device string) (string, []string) {
	options := strings.Split(list, ",")
	i := slices.IndexFunc(options, func(option string) bool { return strings.HasPrefix(option, "addr=") })
	if export := strings.TrimPrefix(device, ":"); i >= 0 && strings.HasPrefix(kind, "nfs") && path.IsAbs(export) {
		host := strings.Trim(strings.TrimPrefix(options[i], "addr="), "[]")
		if strings.Contains(host, ":") {
			host = "[" + host + "]"
		}
		device, options = host+":"+export, slices.Delete(options, i, i+1)
	}
	return device, options
}

// mountCommand returns the command that mounts a volume of Docker's local driver.
func mountCommand(kind, list, device string) string {
	device, options := mountSource(kind, list, device)
	list = mountPassword.ReplaceAllString(cmp.Or(strings.Join(options, ","), "defaults"), "${1}PASSWORD")
	return fmt.Sprintf("mount -t %s -o %s %s DIRECTORY", shellWord(kind), shellWord(list), shellWord(device))
}

// claim returns the group's volume block for a mount.
func (c *compose) claim(g *composeGroup, m composeMount) *block {
	if b := g.volumes[m.source]; b != nil {
		return b
	}
	b := g.out.add("volume", volumeName(m.source))
	g.volumes[m.source] = b
	n := cmp.Or(c.root.block("volumes").block(m.source), m.node)
	source := volumeName(cmp.Or(n.get("name").text(), c.project.Name+"_"+m.source))
	b.setText("source", source)
	switch writers := c.writers[m.source]; {
	case c.onlyReads(g, m.source):
		b.setText("access", "read-only")
	case len(writers) == 1 && c.replicas(g.owner) <= 1:
		g.exclusive = true
	default:
		b.setText("access", "shared")
		g.sharesData = g.sharesData || writers[g]
	}
	n.get("external")
	if options := c.project.Volumes[m.source].DriverOpts; options["type"] != "" && options["device"] != "" {
		c.remoteVolume(b, n, source, options["type"], options["o"], options["device"])
		n.ignore()
		return b
	}
	skipDefault(n, "driver", "local")
	if options := n.peek("driver_opts"); options != nil && !options.used {
		c.drop(b, options, "the volume is a local directory; mount a remote filesystem on the node and use a host volume")
	}
	c.once(Step, b, n, "create the volume first: berth volume create %s", source)
	return b
}

// secret converts a secret to a template that reads a variable, so that its value is not in the spec.
func (c *compose) secret(task *block, n *node) {
	name := n.get("source").text()
	definition := c.project.Secrets[name]
	variable, value := c.name+"/"+validName(name, maxName), "@"+cmp.Or(definition.File, "FILE")
	if definition.Environment != "" {
		value = `"$` + definition.Environment + `"`
	}
	target := cmp.Or(n.get("target").text(), name)
	if !path.IsAbs(target) {
		target = "/run/secrets/" + target
	}
	b := mountTemplate(task, n, "${BERTH_SECRETS_DIR}/"+validName(name, maxName), target, fmt.Sprintf("{{ (var %q).value }}", variable))
	c.once(Step, b, n, "store the secret first: berth var put %s value=%s", variable, value)
}

// configFile converts a config to a template that contains its text.
func (c *compose) configFile(task *block, n *node) {
	name := n.get("source").text()
	definition, target := c.project.Configs[name], absolute(cmp.Or(n.get("target").text(), name))
	text := definition.Content
	if info, err := os.Stat(definition.File); err == nil && info.Mode().IsRegular() && info.Size() <= jobspec.MaxText && c.opts.Dir != "" {
		data, _ := os.ReadFile(definition.File) // an unreadable file is mounted instead
		text = string(data)
	}
	switch {
	case text != "" && utf8.ValidString(text):
		mountTemplate(task, n, "configs/"+validName(name, maxName), target, strings.ReplaceAll(text, "{{", `{{"{{"}}`))
	case definition.File != "":
		c.hostMount(task.section("config"), n, definition.File, target, true)
	default:
		c.drop(task, n, "config %q is external or empty", name)
	}
}

// mountTemplate writes a secret or config with its owner and mode, and mounts it at target.
func mountTemplate(task *block, n *node, file, target, data string) *block {
	addMount(task.section("config"), file, target, true)
	for _, other := range task.children {
		if other.kind == "template" && slices.Contains(other.attributes, attribute{"destination", stringExpr(file)}) {
			return other // the file is mounted twice
		}
	}
	b := task.add("template", "")
	b.setText("destination", file)
	b.setText("perms", n.get("mode").text())
	b.setText("owner", owner(n.get("uid").text(), n.get("gid").text()))
	b.setText("data", data)
	return b
}
