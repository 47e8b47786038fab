package convert

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"
)

func (c *kubeNamespace) declareClaim(o *object) {
	b := c.declare("volume", volumeName(o.name))
	c.claims[o.name] = b
	c.claimSpec(b, o.root, o.spec)
	c.finish(b, o)
}

// claimSpec converts the spec of a PersistentVolumeClaim.
func (c *kubeNamespace) claimSpec(b *block, at, spec *node) {
	size := c.quantity(spec.block("resources").block("requests").get("storage"))
	if size == 0 {
		c.fail(at, "the claim has no resources.requests.storage")
	}
	b.setText("size", formatSize(size))
	for _, mode := range spec.all(scalarNode, "accessModes") {
		if mode.text() == "ReadWriteMany" {
			c.note(b, mode, "all instances that write to the volume run on one node; for a file server, use a host volume")
		}
	}
	c.once(Step, b, at, "volumes start empty; copy the data of an existing installation into them")
}

// podVolumes indexes the pod's volumes. A volume is converted when a container mounts it.
func (c *kubeNamespace) podVolumes(w *workload) {
	for _, n := range w.pod.blocks("volumes") {
		w.volumes[n.get("name").text()] = n
		if dir := n.peek("emptyDir"); dir.peek("medium").text() == "" {
			w.disk += c.quantity(dir.peek("sizeLimit"))
		}
	}
	for _, n := range w.spec.blocks("volumeClaimTemplates") {
		n.get("apiVersion")
		n.get("kind")
		c.serverFields(w.group, n.peek("status"))
		name := n.block("metadata").get("name").text()
		w.volumes[name] = n
		b := w.group.add("volume", volumeName(name))
		b.setText("source", hashedName(name+"-"+w.name, maxName-len("-999")))
		c.claimSpec(b.section("per_instance"), n, n.block("spec"))
		c.metadata(b, n.block("metadata"))
	}
	mounts := w.mountCounts()
	for _, n := range w.pod.blocks("volumes") {
		if mounts[n.peek("name").text()] == 0 {
			c.omit(Info, w.group, n, "no container mounts the volume")
		}
	}
}

// mountCounts returns the number of mounts of each volume.
func (w *workload) mountCounts() map[string]int {
	if w.mounts == nil {
		w.mounts = map[string]int{}
		for _, container := range slices.Concat(w.pod.peek("initContainers").items(), w.pod.peek("containers").items()) {
			for _, m := range container.peek("volumeMounts").items() {
				w.mounts[m.peek("name").text()]++
			}
		}
	}
	return w.mounts
}

// kubeMount is a volumeMount of a container.
type kubeMount struct {
	at, container         *node
	name, target, subpath string
	readOnly              bool
}

func (c *kubeNamespace) mount(w *workload, task *block, container, n *node, env *environment) {
	m := kubeMount{
		at: n, container: container, name: n.get("name").text(), target: absolute(literal(n.get("mountPath").text())),
		subpath: literal(n.get("subPath").text()), readOnly: c.isSet(n.get("readOnly")),
	}
	if expr := n.get("subPathExpr"); expr != nil {
		m.subpath = c.expand(task, expr, env.inConfig).String()
	}
	v, config := w.volumes[m.name], task.section("config")
	switch {
	case v == nil:
		c.fail(n, "the pod has no volume %.63q", m.name)
	case !c.spend(n, len(v.flatText())):
	case v.name == "volumeClaimTemplates":
		m.add(task, "volume", volumeName(m.name))
	case v.peek("persistentVolumeClaim") != nil:
		claim := v.block("persistentVolumeClaim")
		m.readOnly = c.isSet(claim.get("readOnly")) || m.readOnly
		m.add(task, "volume", c.claim(w, claim).label)
	case v.peek("hostPath") != nil:
		v.block("hostPath").get("type") // the step covers a missing path
		b := c.hostMount(config, n, path.Join(literal(v.block("hostPath").get("path").text()), m.subpath), m.target, m.readOnly)
		c.propagation(config, b, n, map[string]string{"HostToContainer": "rslave", "Bidirectional": "rshared"}[n.get("mountPropagation").text()])
	case cmp.Or(v.peek("configMap"), v.peek("secret"), v.peek("projected"), v.peek("downwardAPI")) != nil:
		c.mountFiles(w, task, m, v)
	case v.peek("emptyDir") != nil || len(v.children) == 1: // a volume without a source is an emptyDir
		c.emptyDir(w, task, m, v.block("emptyDir"))
	default:
		c.drop(task, n, "Berth has no equivalent of the type of volume %s; mount a volume or a host volume", m.name)
	}
}

// add adds a volume_mount whose attribute source is name.
func (m kubeMount) add(task *block, source, name string) {
	b := task.add("volume_mount", "")
	b.setText(source, name)
	b.setText("destination", m.target)
	b.setText("subpath", m.subpath)
	if m.readOnly {
		b.setExpr("read_only", "true")
	}
}

func (c *kubeNamespace) emptyDir(w *workload, task *block, m kubeMount, n *node) {
	medium, size := n.get("medium"), c.quantity(n.get("sizeLimit"))
	if medium.text() == "Memory" && w.mountCounts()[m.name] == 1 {
		addTmpfs(task.section("config"), m.target, size, 0)
		return
	}
	if medium.text() != "" {
		c.once(Differs, task, medium, "the directory %s of %s is on disk, because tasks cannot share a tmpfs", m.name, w.jobName)
	}
	m.add(task, "scratch", volumeName(m.name))
}

// claim returns the group's volume block for a persistentVolumeClaim.
func (c *kubeNamespace) claim(w *workload, n *node) *block {
	name := n.get("claimName").text()
	if w.claims[name] == nil {
		w.claims[name] = w.group.add("volume", volumeName(name))
		if c.claims[name] == nil {
			c.once(Step, w.claims[name], n, "the input does not declare the claim, so create it: berth volume create -namespace %s -size SIZE %s", c.name, volumeName(name))
		}
	}
	return w.claims[name]
}

// claimAccess shares the volumes that several instances use. As with ReadWriteOnce, they then run on one node.
func (c *kubeNamespace) claimAccess(w *workload) {
	for name, b := range w.claims {
		if w.replicas > 1 || w.kind == "DaemonSet" || slices.ContainsFunc(c.workloads, func(other *workload) bool { return other != w && other.claims[name] != nil }) {
			b.setText("access", "shared")
		}
	}
}

// volumeFile is a file of a ConfigMap, Secret, downwardAPI or projected volume.
type volumeFile struct {
	path, term string
	mode       int
}

// mountFiles renders a volume's files from templates, and mounts their directory or a part of it.
func (c *kubeNamespace) mountFiles(w *workload, task *block, m kubeMount, v *node) {
	sources, mode := []*node{v}, 0o644
	if projected := v.block("projected"); projected != nil {
		sources, mode = projected.blocks("sources"), c.integer(projected.get("defaultMode"), mode)
	}
	dir, secret := "volumes/"+volumeName(m.name), false
	var files []volumeFile
	for _, source := range sources {
		if n := cmp.Or(source.block("configMap"), source.block("secret"), source.block("downwardAPI")); n != nil {
			files, secret = append(files, c.volumeFiles(w, task, m, n, mode)...), secret || n.name == "secret"
		}
	}
	if secret {
		dir = "${BERTH_SECRETS_DIR}/" + volumeName(m.name)
	}
	subpath, found := path.Join(".", m.subpath), false
	for _, f := range files {
		if f.path = path.Clean(f.path); subpath != "." && f.path != subpath && !strings.HasPrefix(f.path, subpath+"/") && !strings.Contains(subpath, "${") {
			continue
		}
		found = true
		destination := dir + "/" + f.path
		if !c.spend(m.at, len(f.term)+len(destination)+len(task.children)) || slices.ContainsFunc(task.children, func(b *block) bool {
			return b.kind == "template" && b.expr("destination") == stringExpr(destination)
		}) {
			continue
		}
		if b := addTemplate(task, destination, "{{ "+f.term+" }}"); f.mode != 0o644 {
			b.setText("perms", fmt.Sprintf("%04o", f.mode))
		}
	}
	if found {
		addMount(task.section("config"), path.Join(dir, subpath), m.target, true)
	} else {
		addMount(task.section("config"), "empty", m.target, true).setExpr("create", "true")
	}
}

// volumeFiles returns the files of one source of a volume.
func (c *kubeNamespace) volumeFiles(w *workload, task *block, m kubeMount, n *node, mode int) (files []volumeFile) {
	mode = c.integer(n.get("defaultMode"), mode)
	items := n.blocks("items")
	add := func(item *node, term string) {
		if file := item.get("path").text(); term != "" {
			files = append(files, volumeFile{file, term, c.integer(item.get("mode"), mode)})
		}
	}
	if n.name == "downwardAPI" {
		for _, item := range items {
			if value := c.downward(w, task, m.container, item); value != nil {
				add(item, value.term())
			} else {
				item.ignore()
			}
		}
		return files
	}
	s := c.storeOf(map[bool]string{true: "Secret", false: "ConfigMap"}[n.name == "secret"], n.get("secretName", "name").text())
	optional := c.isSet(n.get("optional"))
	for _, item := range items {
		add(item, c.term(task, item, s, item.get("key").text(), optional))
	}
	switch {
	case len(items) > 0:
	case s.declared:
		for _, key := range s.keys {
			files = append(files, volumeFile{key, s.terms[key], mode})
		}
	case optional:
		c.once(Info, task, n, "the input does not declare the optional %s, so its directory is empty", s.path)
	case m.subpath != "" && !strings.Contains(m.subpath, "${"):
		files = append(files, volumeFile{m.subpath, c.term(task, n, s, m.subpath, false), mode})
	default:
		c.once(Differs, task, n, "the input does not declare %s, so its directory is empty; convert again with the object, from kubectl get -o yaml", s.path)
	}
	return files
}
