package compose

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/berthd/berth/internal/workload/convert/translate"
	"github.com/berthd/berth/jobspec"
)

// Mount is an entry of volumes, as a service sees it.
type Mount struct {
	node         *translate.Node
	kind, Target string
	// source is a path or the name of a volume. An anonymous volume is named after its service.
	source   string
	readOnly bool
	// perInstance is set if each replica has its own directory in the volume.
	perInstance bool
}

// mountsOf returns a service's mounts, including those of volumes_from. That setting implies a
// dependency, so there is no cycle.
func (c *compose) mountsOf(n *translate.Node) []Mount {
	if mounts, ok := c.mounts[n.Name]; ok {
		return mounts
	}
	var mounts []Mount
	targets := map[string]bool{}
	add := func(m Mount) {
		if !targets[m.Target] {
			mounts, targets[m.Target] = append(mounts, m), true
		}
	}
	for _, v := range n.Blocks("volumes") {
		m := Mount{node: v, kind: v.Get("type").Text(), Target: translate.Absolute(v.Get("target").Text()), source: v.Get("source").Text(), readOnly: v.Get("read_only").Text() == "true"}
		if m.kind == "volume" && m.source == "" {
			m = c.anonymous(n, m)
		}
		add(m)
	}
	for _, from := range n.All(translate.ScalarNode, "volumes_from") {
		name, mode, _ := strings.Cut(from.Text(), ":")
		other := c.services.Peek(name)
		if from.Used = other != nil && name != "container"; from.Used {
			for _, m := range c.mountsOf(other) {
				m.readOnly = m.readOnly || mode == "ro"
				add(m)
			}
		}
	}
	taken := slices.Clone(mounts)
	for _, tmpfs := range c.project.Services[n.Name].Tmpfs {
		target, _, _ := strings.Cut(tmpfs, ":")
		taken = append(taken, Mount{Target: translate.Absolute(target)})
	}
	if dir := UnmountedDataDir(n.Peek("image").Text(), taken); dir != "" {
		image := n.Peek("image")
		add(c.anonymous(n, Mount{node: &translate.Node{Name: image.Name, Path: image.Path, Line: image.Line}, kind: "volume", Target: dir}))
	}
	c.mounts[n.Name] = mounts
	return mounts
}

// anonymous names the volume of a mount that has no source.
func (c *compose) anonymous(n *translate.Node, m Mount) Mount {
	m.source, m.perInstance = n.Name+strings.ReplaceAll(m.Target, "/", "-"), c.replicas(n) > 1
	return m
}

func (c *compose) replicas(n *translate.Node) int {
	service := c.project.Services[n.Name]
	return service.GetScale()
}

// recordWrites records the volumes that a service of g writes to.
func (c *compose) recordWrites(g *composeGroup, n *translate.Node) {
	for _, m := range c.mountsOf(n) {
		if m.kind == "volume" && !m.readOnly {
			if c.writers[m.source] == nil {
				c.writers[m.source] = map[*composeGroup]bool{}
			}
			c.writers[m.source][g] = true
		}
	}
}

func (c *compose) storage(g *composeGroup, task *translate.Block, n *translate.Node) {
	mounts := c.mountsOf(n)
	for _, m := range mounts {
		if c.IgnoreSocket && translate.RuntimeSocket.MatchString(m.source) {
			m.node.Ignore()
			continue
		}
		c.mount(g, task, m)
	}
	if n.Peek("read_only").Text() != "true" {
		c.Once(translate.Info, task, n, "a restart discards the files that a container has written outside its volumes; to keep a directory, such as an image's VOLUME, mount a volume there")
	}
	for _, secret := range n.Blocks("secrets") {
		c.secret(task, secret)
	}
	for _, config := range n.Blocks("configs") {
		c.configFile(task, config)
	}
}

func (c *compose) mount(g *composeGroup, task *translate.Block, m Mount) {
	n, config := m.node, task.Section("config")
	n.Get("consistency") // applies only to Docker Desktop
	if device := c.boundDevice(m); device != "" {
		n.Block("volume")
		m.kind, m.source = "bind", device
	}
	switch m.kind {
	case "bind":
		options := n.Block("bind")
		options.Get("create_host_path")
		options.Get("selinux") // containers have no SELinux labels
		c.Propagation(config, c.HostMount(config, n, m.source, m.Target, m.readOnly), n, options.Get("propagation").Text())
		g.sharesData = g.sharesData || !m.readOnly && !translate.RuntimeSocket.MatchString(m.source)
	case "tmpfs":
		options := n.Block("tmpfs")
		translate.AddTmpfs(config, m.Target, amount(options.Get("size")), amount(options.Get("mode")))
	case "volume":
		options, claim := n.Block("volume"), c.claim(g, m)
		n.Block("bind").Get("selinux") // the loader stores the option z here
		b := task.Add("volume_mount", "")
		b.SetText("volume", claim.Label)
		b.SetText("destination", m.Target)
		b.Copy(options, "subpath")
		if m.perInstance {
			b.SetText("subpath", "${BERTH_ALLOC_INDEX}")
		}
		if m.readOnly {
			b.SetExpr("read_only", "true")
		}
		if options.Get("nocopy").Text() != "true" && !c.onlyReads(g, m.source) && !claim.Has("type") {
			b.SetExpr("populate", "true")
		}
	default:
		c.Drop(task, n, "Berth has no mounts of type %s", m.kind)
		return
	}
	if m.kind != "tmpfs" && len(c.services.Children) > 1 {
		c.Once(translate.Step, c.File.Children[0], n, "if the cluster has several nodes, add a constraint on node.name for the node that has the volumes and paths")
	}
}

// boundDevice returns the host directory of a volume that the local driver bind-mounts, or "".
func (c *compose) boundDevice(m Mount) string {
	options := c.project.Volumes[m.source].DriverOpts
	if m.kind != "volume" || !slices.Contains(strings.Split(options["o"], ","), "bind") || !path.IsAbs(options["device"]) {
		return ""
	}
	c.root.Block("volumes").Peek(m.source).Ignore()
	return options["device"]
}

// onlyReads reports whether g reads a volume that other groups write.
func (c *compose) onlyReads(g *composeGroup, volume string) bool {
	return len(c.writers[volume]) > 0 && !c.writers[volume][g]
}

// claim returns the group's volume block for a mount.
func (c *compose) claim(g *composeGroup, m Mount) *translate.Block {
	if b := g.volumes[m.source]; b != nil {
		return b
	}
	b := g.out.Add("volume", translate.VolumeName(m.source))
	g.volumes[m.source] = b
	n := cmp.Or(c.root.Block("volumes").Block(m.source), m.node)
	source := translate.VolumeName(cmp.Or(n.Get("name").Text(), c.project.Name+"_"+m.source))
	b.SetText("source", source)
	switch writers := c.writers[m.source]; {
	case c.onlyReads(g, m.source):
		b.SetText("access", "read-only")
	case len(writers) == 1 && c.replicas(g.owner) <= 1:
		g.exclusive = true
	default:
		b.SetText("access", "shared")
		g.sharesData = g.sharesData || writers[g]
	}
	n.Get("external")
	if options := c.project.Volumes[m.source].DriverOpts; options["type"] != "" && options["device"] != "" {
		c.RemoteVolume(b, n, source, options["type"], options["o"], options["device"])
		n.Ignore()
		return b
	}
	translate.SkipDefault(n, "driver", "local")
	if options := n.Peek("driver_opts"); options != nil && !options.Used {
		c.Drop(b, options, "the volume is a local directory; mount a remote filesystem on the node and use a host volume")
	}
	c.Once(translate.Step, b, n, "create the volume first: berth volume create %s", source)
	return b
}

// secret converts a secret to a template that reads a variable, so that its value is not in the spec.
func (c *compose) secret(task *translate.Block, n *translate.Node) {
	name := n.Get("source").Text()
	definition := c.project.Secrets[name]
	variable, value := c.name+"/"+translate.ValidName(name, translate.MaxName), "@"+cmp.Or(definition.File, "FILE")
	if definition.Environment != "" {
		value = `"$` + definition.Environment + `"`
	}
	target := cmp.Or(n.Get("target").Text(), name)
	if !path.IsAbs(target) {
		target = "/run/secrets/" + target
	}
	b := mountTemplate(task, n, "${BERTH_SECRETS_DIR}/"+translate.ValidName(name, translate.MaxName), target, fmt.Sprintf("{{ (var %q).value }}", variable))
	c.Once(translate.Step, b, n, "store the secret first: berth var put %s value=%s", variable, value)
}

// configFile converts a config to a template that contains its text.
func (c *compose) configFile(task *translate.Block, n *translate.Node) {
	name := n.Get("source").Text()
	definition, target := c.project.Configs[name], translate.Absolute(cmp.Or(n.Get("target").Text(), name))
	text := definition.Content
	// A file that is unreadable or too large is mounted instead.
	if data, err := readLimited(c.Opts.Uploaded, definition.File); err == nil && len(data) <= jobspec.MaxText && c.Opts.Dir != "" {
		text = string(data)
	}
	switch {
	case text != "" && utf8.ValidString(text):
		mountTemplate(task, n, "configs/"+translate.ValidName(name, translate.MaxName), target, strings.ReplaceAll(text, "{{", `{{"{{"}}`))
	case definition.File != "":
		c.HostMount(task.Section("config"), n, definition.File, target, true)
	default:
		c.Drop(task, n, "config %q is external or empty", name)
	}
}

// mountTemplate writes a secret or config with its owner and mode, and mounts it at target.
func mountTemplate(task *translate.Block, n *translate.Node, file, target, data string) *translate.Block {
	translate.AddMount(task.Section("config"), file, target, true)
	for _, other := range task.Children {
		if other.Kind == "template" && slices.Contains(other.Attributes, translate.Attribute{Name: "destination", Expr: translate.StringExpr(file)}) {
			return other // the file is mounted twice
		}
	}
	b := task.Add("template", "")
	b.SetText("destination", file)
	b.SetText("perms", n.Get("mode").Text())
	b.SetText("owner", translate.Owner(n.Get("uid").Text(), n.Get("gid").Text()))
	b.SetText("data", data)
	return b
}
