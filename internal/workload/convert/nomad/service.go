package nomad

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/berthd/berth/internal/workload/convert/translate"
)

// services converts the services of a group or task. In Berth they all belong to the group.
func (s *nomadScope) services(owner *translate.Node) {
	for _, n := range owner.Blocks("service") {
		b := s.group.out.Add("service", "")
		name := s.serviceName(n)
		b.Label = s.rename(b, n, name, s.group.serviceNames.Add(translate.DNSLabel(name)))
		if s.str(n.Get("provider")) != "nomad" {
			s.Once(translate.Info, b, n, "services are registered in Berth's DNS as NAME.NAMESPACE.berth, not in Consul")
		}
		port := s.servicePort(b, n.Get("port"))
		b.SetText("port", port)
		s.addressMode(b, n)
		translate.SkipDefault(n, "on_update", "require_healthy")
		if n.Peek("connect") == nil && n.Peek("check") == nil {
			n.Get("task") // it selects the task of script checks and of Connect
		}
		s.connect(b, n)
		s.routes(b, n)
		fabioTags := s.fabioTags(b, n)
		s.fabioBalancer(b, n, fabioTags)
		if slices.ContainsFunc(n.Texts("tags"), func(tag string) bool { return strings.HasPrefix(tag, "caddy") }) {
			s.Balancer.Add("Caddy", n, nil, false)
		}
		s.withoutBalancer = append(s.withoutBalancer, func() { s.fabioRoutes(b, n, fabioTags); s.unroutedTags(b, n) })
		s.tags(b, n, "tags")
		s.tags(b, n, "canary_tags")
		s.entries(b, n, "meta")
		names := translate.NameSet{}
		for _, check := range n.Blocks("check") {
			s.check(b, check, n.Block("check_restart"), port, names)
		}
		s.ReportLeftovers(b, n)
	}
}

// addressMode converts the choice between the node's and the allocation's address.
func (s *nomadScope) addressMode(b *translate.Block, n *translate.Node) {
	mode := n.Get("address_mode")
	_, err := strconv.ParseUint(s.str(n.Peek("port")), 10, 16)
	switch text := cmp.Or(s.str(mode), "auto"); {
	case text == "host" || text == "auto" && err != nil:
	case text != "auto" && text != "alloc" && text != "driver":
		mode.Used = false
	case s.group.bridged: // a port number is inside the group
		b.SetText("address_mode", "alloc")
		if text == "auto" {
			s.Remark(translate.Step, b, n, "the service has a bridge address, which other nodes cannot reach; for them, remove address_mode and the port's host_address")
		}
	}
}

// serviceName resolves the references that Nomad allows in a service's name.
func (s *nomadScope) serviceName(n *translate.Node) string {
	return s.jobNames().Replace(cmp.Or(s.str(n.Get("name")), "${BASE}"))
}

// jobNames returns a replacer for the references to the names of the job, the group and the task.
func (s *nomadScope) jobNames() *strings.Replacer {
	job, group, task := s.job.Label, s.group.node.Label, ""
	if s.task != nil {
		task = s.task.Label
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
func (s *nomadScope) routes(b *translate.Block, n *translate.Node) {
	labels := map[string]string{}
	for _, item := range n.All(translate.ScalarNode, "tags") {
		if key, value, _ := strings.Cut(s.jobNames().Replace(s.withKnownValues(item.Text())), "="); strings.HasPrefix(key, "traefik.") {
			labels[strings.TrimSpace(key)] = strings.TrimSpace(value)
		}
	}
	if slices.ContainsFunc(translate.SortedKeys(labels), translate.TraefikLabel.MatchString) {
		delete(labels, "traefik.port") // left over from Traefik 1; later versions ignore it
	}
	if len(labels) == 0 || labels["traefik.enable"] == "false" {
		return
	}
	balanced, ok := translate.TraefikBalancer(labels, b.Label)
	s.recordRoutes("Traefik", b, n, balanced, ok)
	routes, ok := translate.TraefikRoutes(labels, translate.Backend{Name: b.Label, Server: func(port string) string {
		if _, err := strconv.ParseUint(port, 10, 16); err != nil {
			return instanceAddress
		}
		return instanceAddress + ":" + port
	}})
	if !ok {
		return
	}
	data := instanceServer.ReplaceAllStringFunc(routes.Template(), func(line string) string {
		m := instanceServer.FindStringSubmatch(line)
		return fmt.Sprintf("{{- range tryService %q }}\n%s\"%s{{ .address }}%s\"\n{{- end }}", b.Label, m[1], m[2], cmp.Or(m[3], ":{{ .port }}"))
	})
	condition := " in this namespace"
	if strings.Contains(data, "${") || translate.VariableMark.MatchString(data) {
		condition += " with values in place of its ${...}"
	}
	s.SuggestRoutes(b, n, b.Label, data, condition)
}

// unroutedTags adds a step for the tags of a proxy that have not been translated.
func (s *nomadScope) unroutedTags(b *translate.Block, n *translate.Node) {
	fabio := s.fabioIgnores(n) == ""
	if len(b.Listing) == 0 && slices.ContainsFunc(n.Texts("tags"), func(tag string) bool {
		return translate.RoutingLabel.MatchString(tag) && tag != "traefik.enable=false" && (fabio || !strings.HasPrefix(tag, "urlprefix-"))
	}) {
		s.Once(translate.Step, b, n, `the proxy cannot read Berth's services; write this service's route into its configuration with a template, and its servers as {{ range tryService %q }}{{ .address }}:{{ .port }}{{ end }}`, b.Label)
	}
}

func (s *nomadScope) tags(b *translate.Block, n *translate.Node, name string) {
	var tags []string
	for _, item := range n.All(translate.ScalarNode, name) {
		tag := s.interpolate(b, item)
		routes := translate.RoutingLabel.MatchString(tag)
		if tag == "" || len(tag) > 255 || strings.ContainsFunc(tag, unicode.IsSpace) {
			s.Omit(translate.KindIf(!routes && tag != ""), b, item, "a tag cannot be empty, contain spaces or exceed 255 bytes: %q", tag)
			continue
		}
		tags = append(tags, tag)
	}
	b.SetList(name, tags)
}

func (s *nomadScope) check(service *translate.Block, n, serviceRestart *translate.Node, servicePort string, names translate.NameSet) {
	kind, port := strings.ToLower(s.str(n.Get("type"))), s.servicePort(service, n.Get("port"))
	switch {
	case !slices.Contains([]string{"http", "tcp", "grpc", "script"}, kind):
		s.Drop(service, n, "unknown check type %q", kind)
		return
	case kind != "script" && cmp.Or(port, servicePort) == "":
		s.Drop(service, n, "a %s check needs a port", kind)
		return
	}
	b := service.Add("check", names.Add(translate.ValidName(cmp.Or(s.str(n.Get("name")), kind), translate.MaxName)))
	b.SetText("type", kind)
	b.SetText("port", port)
	b.Copy(n, "interval", "timeout", "tls_skip_verify")
	s.setNonZero(b, "success_threshold", n.Get("success_before_passing"))
	b.SetExpr("failure_threshold", "1") // Consul and Nomad act on the first failure
	s.setNonZero(b, "failure_threshold", n.Get("failures_before_critical"))
	switch kind {
	case "http":
		s.httpCheck(b, n)
	case "grpc":
		b.Copy(n, "grpc_service")
		b.Set("tls", n.Get("grpc_use_tls"))
	case "script":
		s.scriptCheck(b, n)
	}
	for _, name := range []string{"path", "protocol", "method", "address_mode"} {
		n.Get(name) // ignored by other check types; the service's address mode applies
	}
	translate.SkipDefault(n, "on_update", "require_healthy")
	translate.SkipDefault(n, "initial_status", "critical")
	s.checkRestart(service, b, names, n.Block("check_restart"), serviceRestart)
	s.ReportLeftovers(b, n)
}

// checkRestart adds a liveness copy of a check, because check_restart has its own threshold.
func (s *nomadScope) checkRestart(service, check *translate.Block, names translate.NameSet, blocks ...*translate.Node) {
	translate.Inherited("ignore_warnings", blocks...) // Berth's checks have no warning state
	limit, grace := translate.Inherited("limit", blocks...), translate.Inherited("grace", blocks...)
	if limit == nil || limit.Text() == "0" {
		return
	}
	b := service.Add("check", names.Add(translate.ValidName(check.Label, translate.MaxName-8)+"-restart"))
	b.Attributes, b.Children = slices.Clone(check.Attributes), check.Children
	b.SetText("on", "liveness")
	b.Set("failure_threshold", limit)
	b.SetText("start_period", cmp.Or(grace.Text(), "1s"))
	if !b.Has("task") {
		b.SetText("task", s.group.taskNames[s.task])
	}
}

// setNonZero sets a number for which Nomad's 0 means the default.
func (c *nomad) setNonZero(b *translate.Block, name string, n *translate.Node) {
	if n.Text() != "0" {
		b.Set(name, n)
	}
}

func (s *nomadScope) httpCheck(b *translate.Block, n *translate.Node) {
	if path := n.Get("path"); path != nil {
		if strings.Contains(path.Text(), "${") {
			s.Note(b, path, "a check's path is not interpolated")
		}
		b.SetText("path", "/"+strings.TrimPrefix(s.str(path), "/"))
	}
	b.SetText("method", strings.ToUpper(s.str(n.Get("method"))))
	b.Copy(n, "body")
	if s.str(n.Get("protocol")) == "https" {
		b.SetExpr("tls", "true")
	}
	for _, header := range n.Blocks("header") {
		for _, field := range header.Children {
			if values := header.Texts(field.Name); len(values) > 0 {
				b.SetEntry("headers", field.Name, s.dnsNames(b, field, strings.Join(values, ", ")))
			}
		}
	}
}

func (s *nomadScope) scriptCheck(b *translate.Block, n *translate.Node) {
	command := append(s.interpolateList(b, n, "command"), s.interpolateList(b, n, "args")...)
	if slices.ContainsFunc(command, func(arg string) bool { return strings.Contains(arg, "${") }) {
		s.Note(b, n, "a check's command is not interpolated; only a shell can resolve its ${...}")
	}
	b.SetList("command", command)
	task := s.group.taskNames[s.task]
	if name := n.Get("task"); name != nil {
		task = translate.ValidName(s.str(name), translate.MaxName)
	}
	b.SetText("task", task)
}
