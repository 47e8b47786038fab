package convert

import (
	"cmp"
	"slices"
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
			s.noteOnce(b, n, "services are registered in Berth's DNS as NAME.NAMESPACE.berth, not in Consul")
		}
		port := s.servicePort(b, n.get("port"))
		b.setText("port", port)
		switch mode := n.get("address_mode"); s.str(mode) {
		case "", "auto", "host":
		case "alloc", "driver":
			if s.group.bridged {
				b.setText("address_mode", "alloc")
			}
		default:
			mode.used = false
		}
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

// serviceName resolves the references that Nomad allows in a service's name.
func (s *nomadScope) serviceName(n *node) string {
	job, group, task := s.job.label, s.group.node.label, ""
	if s.task != nil {
		task = s.task.label
	}
	base := strings.TrimSuffix(job+"-"+group+"-"+task, "-")
	return strings.NewReplacer(
		"${BASE}", base, "${JOB}", job, "${NOMAD_JOB_NAME}", job, "${NOMAD_JOB_ID}", job,
		"${TASKGROUP}", group, "${NOMAD_GROUP_NAME}", group, "${TASK}", task, "${NOMAD_TASK_NAME}", task,
	).Replace(cmp.Or(s.str(n.get("name")), base))
}

func (s *nomadScope) tags(b *block, n *node, name string) {
	var tags []string
	for _, item := range n.all(scalarNode, name) {
		tag := s.interpolate(b, item)
		if tag == "" || len(tag) > 255 || strings.ContainsFunc(tag, unicode.IsSpace) {
			s.drop(b, item, "a tag cannot be empty, contain spaces or exceed 255 bytes: %q", tag)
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
	restart := []*node{n.block("check_restart"), serviceRestart}
	if limit, grace := inherited("limit", restart...), inherited("grace", restart...); limit != nil && limit.text() != "0" {
		b.setText("on", "both")
		b.set("failure_threshold", limit)
		b.set("start_period", grace)
	}
	inherited("ignore_warnings", restart...) // Berth's checks have no warning state
	s.reportLeftovers(b, n)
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
				b.setEntry("headers", field.name, strings.Join(values, ", "))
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
