package nomad

import (
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/workload/convert/translate"
)

// nomadAttributes maps Nomad's node attributes to Berth's.
var nomadAttributes = map[string]string{
	"node.unique.id": "node.id", "node.unique.name": "node.name", "attr.unique.hostname": "node.name",
	"node.pool": "node.pool", "node.region": "node.region", "attr.cpu.arch": "node.arch", "attr.kernel.arch": "node.arch",
	"node.datacenter": "meta.datacenter", "node.class": "meta.class",
	"attr.cpu.numcores": "cpu.count", "attr.cpu.modelname": "cpu.model", "attr.numa.node.count": "numa.cells",
	"attr.kernel.name": "kernel.name", "attr.kernel.version": "kernel.version",
	"attr.os.name": "os.id", "attr.os.version": "os.version",
}

// nomadVariables maps Nomad's environment variables to their values in a Berth spec.
var nomadVariables = map[string]string{
	"NOMAD_TASK_DIR": "/local", "NOMAD_ALLOC_DIR": "/alloc", "NOMAD_SECRETS_DIR": "/secrets",
	"NOMAD_ALLOC_ID": "${BERTH_ALLOC_ID}", "NOMAD_SHORT_ALLOC_ID": "${BERTH_ALLOC_ID}",
	"NOMAD_ALLOC_NAME": "${BERTH_ALLOC_NAME}", "NOMAD_ALLOC_INDEX": "${BERTH_ALLOC_INDEX}",
	"NOMAD_JOB_NAME": "${BERTH_JOB_NAME}", "NOMAD_JOB_ID": "${BERTH_JOB_NAME}",
	"NOMAD_GROUP_NAME": "${BERTH_GROUP_NAME}", "NOMAD_TASK_NAME": "${BERTH_TASK_NAME}",
	"NOMAD_NAMESPACE": "${BERTH_NAMESPACE}", "NOMAD_REGION": "${BERTH_REGION}",
	"NOMAD_MEMORY_LIMIT": "${BERTH_MEMORY_MIB}", "NOMAD_CPU_LIMIT": "${BERTH_CPU_MILLI}", "NOMAD_CPU_CORES": "${BERTH_CPUS}",
}

// portVariables maps the prefixes of Nomad's port variables to Berth's.
var portVariables = map[string]string{
	"NOMAD_PORT_": "BERTH_PORT_", "NOMAD_ALLOC_PORT_": "BERTH_PORT_", "NOMAD_HOST_PORT_": "BERTH_HOST_PORT_",
	"NOMAD_IP_": "BERTH_IP_", "NOMAD_HOST_IP_": "BERTH_IP_", "NOMAD_ADDR_": "BERTH_ADDR_", "NOMAD_HOST_ADDR_": "BERTH_ADDR_",
}

// attribute returns the Berth node attribute for a Nomad attribute, with or without its ${}.
func (c *nomad) attribute(b *translate.Block, n *translate.Node, name string) (string, bool) {
	name = strings.TrimSuffix(strings.TrimPrefix(name, "${"), "}")
	if strings.HasPrefix(name, "meta.") && !strings.ContainsAny(name, "${}") {
		c.Once(translate.Step, b, n, "start the agents with -meta %s=VALUE", strings.TrimPrefix(name, "meta."))
		return name, true
	}
	attribute, ok := nomadAttributes[name]
	if key, isMeta := strings.CutPrefix(attribute, "meta."); isMeta {
		c.Once(translate.Step, b, n, "%s is now %s; start each agent with -meta %s=NAME", name, attribute, key)
	}
	return attribute, ok
}

// nomadScope resolves Nomad's runtime references for a job, a group or a task.
type nomadScope struct {
	*nomad
	// group and task are nil outside a group or task.
	group *nomadGroup
	task  *translate.Node
	// command is the program of an exec task.
	command string
	// replacesDiscovery is set if the task is a proxy whose use of Consul or Nomad a step replaces.
	replacesDiscovery bool
	// targetFiles counts the task's templates of Prometheus targets.
	targetFiles int
	// metaKeys and envKeys cache the keys that the scope defines.
	metaKeys, envKeys map[string]bool
}

// resolve returns the text that replaces a runtime variable or node attribute.
func (s *nomadScope) resolve(b *translate.Block, n *translate.Node, name string) (string, bool) {
	switch name {
	case "NOMAD_DC":
		name = "node.datacenter"
	case "attr.kernel.arch": // x86_64, whereas node.arch is amd64
		return "", false
	case "attr.unique.network.ip-address":
		return "${node.address}", true
	case "NOMAD_SHORT_ALLOC_ID":
		s.Once(translate.Differs, b, n, "NOMAD_SHORT_ALLOC_ID is now the full allocation ID, not its first 8 characters")
	}
	if value, ok := nomadVariables[name]; ok {
		return value, true
	}
	if s.group != nil && s.group.upstreams[translate.EnvName(name)] != "" {
		return s.group.upstreams[translate.EnvName(name)], true
	}
	if key, ok := strings.CutPrefix(name, "NOMAD_META_"); ok {
		return "${BERTH_META_" + translate.EnvName(key) + "}", s.hasMeta(key)
	}
	for prefix, berth := range portVariables {
		if label, ok := strings.CutPrefix(name, prefix); ok {
			port := s.port(label)
			return "${" + berth + translate.EnvName(port) + "}", port != ""
		}
	}
	attribute, ok := s.attribute(b, n, name)
	if !strings.HasPrefix(attribute, "meta.") && !strings.HasPrefix(attribute, "node.") {
		attribute = "attr." + attribute
	}
	return "${" + attribute + "}", ok
}

func (s *nomadScope) hasMeta(key string) bool {
	if s.metaKeys != nil {
		return s.metaKeys[translate.EnvName(key)]
	}
	owners := []*translate.Node{s.job, s.task}
	if s.group != nil {
		owners = append(owners, s.group.node)
	}
	parameters := s.job.Peek("parameterized")
	keys := slices.Concat(parameters.Texts("meta_required"), parameters.Texts("meta_optional"))
	for _, owner := range owners {
		for _, entry := range owner.Entries("meta") {
			keys = append(keys, entry.Name)
		}
	}
	s.metaKeys = map[string]bool{}
	for _, k := range keys {
		s.metaKeys[translate.EnvName(k)] = true
	}
	return s.metaKeys[translate.EnvName(key)]
}

// port returns the Berth name of the port that a label refers to, or "".
func (s *nomadScope) port(label string) string {
	if s.group == nil {
		return ""
	}
	if s.task != nil {
		if p := s.group.ports[translate.EnvName(s.task.Label+"_"+label)]; p != nil {
			return p.Label
		}
	}
	if p := s.group.ports[translate.EnvName(label)]; p != nil {
		return p.Label
	}
	return ""
}

var (
	nomadReference = regexp.MustCompile(`\$\{\s*((?:NOMAD_|node\.|attr\.|meta\.|env\.)[\w./-]+)\s*\}`)
	nomadVariable  = regexp.MustCompile(`\bNOMAD_\w+(-\w+)*`)
)

// interpolate translates the runtime references in a scalar.
func (s *nomadScope) interpolate(b *translate.Block, n *translate.Node) string {
	return nomadReference.ReplaceAllStringFunc(s.dnsNames(b, n, n.Text()), func(reference string) string {
		name := strings.TrimPrefix(nomadReference.FindStringSubmatch(reference)[1], "env.")
		if value, ok := s.resolve(b, n, name); ok {
			return value
		}
		if strings.Contains(reference, "env.") || s.setsEnv(name) {
			return "${" + name + "}"
		}
		s.Once(translate.Differs, b, n, "%s has no value in Berth and is passed as text", reference)
		return "$" + reference
	})
}

func (s *nomadScope) setsEnv(name string) bool {
	if s.envKeys == nil {
		s.envKeys = map[string]bool{}
		for _, entry := range s.task.Entries("env") {
			s.envKeys[entry.Name] = true
		}
	}
	return s.envKeys[name]
}

// interpolateList returns the items of n's list attribute name, with runtime references translated.
func (s *nomadScope) interpolateList(b *translate.Block, n *translate.Node, name string) (texts []string) {
	for _, item := range n.All(translate.ScalarNode, name) {
		texts = append(texts, s.interpolate(b, item))
	}
	return texts
}

// entries copies n's map attribute name, such as env or meta, to b and translates the runtime
// references in its values.
func (s *nomadScope) entries(b *translate.Block, n *translate.Node, name string) {
	for _, entry := range n.Entries(name) {
		b.SetEntry(name, entry.Name, s.interpolate(b, entry))
	}
}

// aliasVariables sets the NOMAD_ variables that the task's scripts and templates read.
func (s *nomadScope) aliasVariables(b *translate.Block) {
	names := map[string]bool{}
	collect := func(text string) {
		for _, name := range nomadVariable.FindAllString(text, -1) {
			names[name] = true
		}
	}
	for _, child := range s.task.Children {
		if child.Name == "template" {
			child.Walk(collect)
		} else {
			child.Walk(func(text string) { collect(nomadReference.ReplaceAllString(text, "")) })
		}
	}
	for _, label := range s.unreferencedPorts() { // the program itself must read the port
		names["NOMAD_PORT_"+notInVariable.ReplaceAllString(label, "_")] = true
	}
	var unknown []string
	for _, name := range slices.Sorted(maps.Keys(names)) {
		if s.setsEnv(name) || s.replacesDiscovery && slices.Contains([]string{"NOMAD_TOKEN", "NOMAD_ADDR", "NOMAD_UNIX_ADDR"}, name) {
			continue
		}
		value, ok := s.resolve(b, s.task, name)
		for !ok && strings.Contains(name, "-") { // a shell's $NOMAD_X-suffix
			name = name[:strings.LastIndex(name, "-")]
			value, ok = s.resolve(b, s.task, name)
		}
		if ok {
			b.SetEntry("env", name, value)
		} else {
			unknown = append(unknown, name)
		}
	}
	if len(unknown) > 0 {
		s.Note(b, s.task, "Berth does not set %s", strings.Join(unknown, ", "))
	}
}
