package convert

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"
)

// services converts the services of a group or task. In Berth they all belong to the group.
func (s *nomadScope) services(owner *node) {
	for _, n := range owner.blocks("service") {
		b := s.group.out.add("service", "")
		name := s.serviceName(n)
		b.label = s.rename(b, n, name, s.group.serviceNames.add(dnsLabel(name)))
		if s.str(n.get("provider")) != "nomad" {
			s.once(Info, b, n, "services are registered in Berth's DNS as NAME.NAMESPACE.berth, not in Consul")
		}
		port := s.servicePort(b, n.get("port"))
		b.setText("port", port)
		s.addressMode(b, n)
		skipDefault(n, "on_update", "require_healthy")
		if n.peek("connect") == nil && n.peek("check") == nil {
			n.get("task") // it selects the task of script checks and of Connect
		}
		s.connect(b, n)
		s.routes(b, n)
		fabioTags := s.fabioTags(b, n)
		s.fabioBalancer(b, n, fabioTags)
		if slices.ContainsFunc(n.texts("tags"), func(tag string) bool { return strings.HasPrefix(tag, "caddy") }) {
			s.balancer.add("Caddy", n, nil, false)
		}
		s.withoutBalancer = append(s.withoutBalancer, func() { s.fabioRoutes(b, n, fabioTags); s.unroutedTags(b, n) })
		s.tags(b, n, "tags")
		s.tags(b, n, "canary_tags")
		s.entries(b, n, "meta")
		names := nameSet{}
		for _, check := range n.blocks("check") {
			s.check(b, check, n.block("check_restart"), port, names)
		}
		s.reportLeftovers(b, n)
	}
}

// addressMode converts the choice between the node's and the allocation's address.
func (s *nomadScope) addressMode(b *block, n *node) {
	mode := n.get("address_mode")
	_, err := strconv.ParseUint(s.str(n.peek("port")), 10, 16)
	switch text := cmp.Or(s.str(mode), "auto"); {
	case text == "host" || text == "auto" && err != nil:
	case text != "auto" && text != "alloc" && text != "driver":
		mode.used = false
	case s.group.bridged: // a port number is inside the group
		b.setText("address_mode", "alloc")
		if text == "auto" {
			s.remark(Step, b, n, "the service has a bridge address, which other nodes cannot reach; for them, remove address_mode and the port's host_address")
		}
	}
}

// serviceName resolves the references that Nomad allows in a service's name.
func (s *nomadScope) serviceName(n *node) string {
	return s.jobNames().Replace(cmp.Or(s.str(n.get("name")), "${BASE}"))
}

// jobNames returns a replacer for the references to the names of the job, the group and the task.
func (s *nomadScope) jobNames() *strings.Replacer {
	job, group, task := s.job.label, s.group.node.label, ""
	if s.task != nil {
		task = s.task.label
	}
	base := strings.TrimSuffix(job+"-"+group+"-"+task, "-")
	return strings.NewReplacer(
		"${BASE}", base, "${JOB}", job, "${NOMAD_JOB_NAME}", job, "${NOMAD_JOB_ID}", job,
		"${TASKGROUP}", group, "${NOMAD_GROUP_NAME}", group, "${TASK}", task, "${NOMAD_TASK_NAME}", task,
	)
}

// instanceAddress stands for the address of each instance until the routes are formatted.
const instanceAddress = "berth-instance-address"

var instanceServer = regexp.MustCompile(`(?m)^( *- \w+: )(\S*)` + instanceAddress + `(:\d+)?$`)

// routes translates a service's Traefik tags.
func (s *nomadScope) routes(b *block, n *node) {
	labels := map[string]string{}
	for _, item := range n.all(scalarNode, "tags") {
		if key, value, _ := strings.Cut(s.jobNames().Replace(s.withKnownValues(item.text())), "="); strings.HasPrefix(key, "traefik.") {
			labels[strings.TrimSpace(key)] = strings.TrimSpace(value)
		}
	}
	if slices.ContainsFunc(sortedKeys(labels), traefikLabel.MatchString) {
		delete(labels, "traefik.port") // left over from Traefik 1; later versions ignore it
	}
	if len(labels) == 0 || labels["traefik.enable"] == "false" {
		return
	}
	balanced, ok := traefikBalancer(labels, b.label)
	s.recordRoutes("Traefik", b, n, balanced, ok)
	routes, ok := traefikRoutes(labels, backend{name: b.label, server: func(port string) string {
		if _, err := strconv.ParseUint(port, 10, 16); err != nil {
			return instanceAddress
		}
		return instanceAddress + ":" + port
	}})
	if !ok {
		return
	}
	data := instanceServer.ReplaceAllStringFunc(routes.template(), func(line string) string {
		m := instanceServer.FindStringSubmatch(line)
		return fmt.Sprintf("{{- range tryService %q }}\n%s\"%s{{ .address }}%s\"\n{{- end }}", b.label, m[1], m[2], cmp.Or(m[3], ":{{ .port }}"))
	})
	condition := " in this namespace"
	if strings.Contains(data, "${") || variableMark.MatchString(data) {
		condition += " with values in place of its ${...}"
	}
	s.suggestRoutes(b, n, b.label, data, condition)
}

// unroutedTags adds a step for the tags of a proxy that have not been translated.
func (s *nomadScope) unroutedTags(b *block, n *node) {
	fabio := s.fabioIgnores(n) == ""
	if len(b.listing) == 0 && slices.ContainsFunc(n.texts("tags"), func(tag string) bool {
		return routingLabel.MatchString(tag) && tag != "traefik.enable=false" && (fabio || !strings.HasPrefix(tag, "urlprefix-"))
	}) {
		s.once(Step, b, n, `the proxy cannot read Berth's services; write this service's route into its configuration with a template, and its servers as {{ range tryService %q }}{{ .address }}:{{ .port }}{{ end }}`, b.label)
	}
}

func (s *nomadScope) tags(b *block, n *node, name string) {
	var tags []string
	for _, item := range n.all(scalarNode, name) {
		tag := s.interpolate(b, item)
		routes := routingLabel.MatchString(tag)
		if tag == "" || len(tag) > 255 || strings.ContainsFunc(tag, unicode.IsSpace) {
			s.omit(kindIf(!routes && tag != ""), b, item, "a tag cannot be empty, contain spaces or exceed 255 bytes: %q", tag)
			continue
		}
		tags = append(tags, tag)
	}
	b.setList(name, tags)
}

func (s *nomadScope) check(service *block, n, serviceRestart *node, servicePort string, names nameSet) {
	kind, port := strings.ToLower(s.str(n.get("type"))), s.servicePort(service, n.get("port"))
	switch {
	case !slices.Contains([]string{"http", "tcp", "grpc", "script"}, kind):
		s.drop(service, n, "unknown check type %q", kind)
		return
	case kind != "script" && cmp.Or(port, servicePort) == "":
		s.drop(service, n, "a %s check needs a port", kind)
		return
	}
	b := service.add("check", names.add(validName(cmp.Or(s.str(n.get("name")), kind), maxName)))
	b.setText("type", kind)
	b.setText("port", port)
	b.copy(n, "interval", "timeout", "tls_skip_verify")
	s.setNonZero(b, "success_threshold", n.get("success_before_passing"))
	b.setExpr("failure_threshold", "1") // Consul and Nomad act on the first failure
	s.setNonZero(b, "failure_threshold", n.get("failures_before_critical"))
	switch kind {
	case "http":
		s.httpCheck(b, n)
	case "grpc":
		b.copy(n, "grpc_service")
		b.set("tls", n.get("grpc_use_tls"))
	case "script":
		s.scriptCheck(b, n)
	}
	for _, name := range []string{"path", "protocol", "method", "address_mode"} {
		n.get(name) // ignored by other check types; the service's address mode applies
	}
	skipDefault(n, "on_update", "require_healthy")
	skipDefault(n, "initial_status", "critical")
	s.checkRestart(service, b, names, n.block("check_restart"), serviceRestart)
	s.reportLeftovers(b, n)
}

// checkRestart adds a liveness copy of a check, because check_restart has its own threshold.
func (s *nomadScope) checkRestart(service, check *block, names nameSet, blocks ...*node) {
	inherited("ignore_warnings", blocks...) // Berth's checks have no warning state
	limit, grace := inherited("limit", blocks...), inherited("grace", blocks...)
	if limit == nil || limit.text() == "0" {
		return
	}
	b := service.add("check", names.add(validName(check.label, maxName-8)+"-restart"))
	b.attributes, b.children = slices.Clone(check.attributes), check.children
	b.setText("on", "liveness")
	b.set("failure_threshold", limit)
	b.setText("start_period", cmp.Or(grace.text(), "1s"))
	if !b.has("task") {
		b.setText("task", s.group.taskNames[s.task])
	}
}

// setNonZero sets a number for which Nomad's 0 means the default.
func (c *nomad) setNonZero(b *block, name string, n *node) {
	if n.text() != "0" {
		b.set(name, n)
	}
}

func (s *nomadScope) httpCheck(b *block, n *node) {
	if path := n.get("path"); path != nil {
		if strings.Contains(path.text(), "${") {
			s.note(b, path, "a check's path is not interpolated")
		}
		b.setText("path", "/"+strings.TrimPrefix(s.str(path), "/"))
	}
	b.setText("method", strings.ToUpper(s.str(n.get("method"))))
	b.copy(n, "body")
	if s.str(n.get("protocol")) == "https" {
		b.setExpr("tls", "true")
	}
	for _, header := range n.blocks("header") {
		for _, field := range header.children {
			if values := header.texts(field.name); len(values) > 0 {
				b.setEntry("headers", field.name, s.dnsNames(b, field, strings.Join(values, ", ")))
			}
		}
	}
}

func (s *nomadScope) scriptCheck(b *block, n *node) {
	command := append(s.interpolateList(b, n, "command"), s.interpolateList(b, n, "args")...)
	if slices.ContainsFunc(command, func(arg string) bool { return strings.Contains(arg, "${") }) {
		s.note(b, n, "a check's command is not interpolated; only a shell can resolve its ${...}")
	}
	b.setList("command", command)
	task := s.group.taskNames[s.task]
	if name := n.get("task"); name != nil {
		task = validName(s.str(name), maxName)
	}
	b.setText("task", task)
}
