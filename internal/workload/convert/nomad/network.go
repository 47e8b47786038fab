package nomad

import (
	"cmp"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/berthd/berth/internal/workload/convert/translate"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// network converts the group's network, and the ports and settings that its tasks declare.
func (s *nomadScope) network(tasks []*translate.Node) {
	g := s.group
	n, b := g.node.Block("network"), g.out.Section("network")
	mode := s.str(n.Get("mode"))
	// Nomad's default mode is host, but Docker then puts each container on its own bridge.
	var bridged, onHost bool
	for _, task := range tasks {
		config := task.Block("config")
		switch taskMode := config.Get("network_mode"); {
		case !isContainer(s.str(task.Peek("driver"))) || s.str(taskMode) == "host":
			onHost = true
		case taskMode != nil && !slices.Contains([]string{"", "bridge", "default", "slirp4netns", "pasta"}, s.str(taskMode)):
			if name := s.str(taskMode); name == "none" || strings.Contains(name, ":") {
				s.Drop(b, taskMode, "all tasks of a group share the group's network")
			} else {
				s.Omit(translate.Step, b, taskMode, `define the Docker network as a CNI network in the nodes' /etc/cni/net.d, set mode = "cni/%s", and reach other jobs as NAME.%s`, name, s.domain())
			}
			fallthrough
		default:
			bridged = true
		}
	}
	if mode == "" || mode == "host" {
		mode = map[bool]string{true: "bridge", false: "host"}[bridged]
		switch {
		case bridged && onHost && !slices.ContainsFunc(tasks, s.needsNodeNetwork):
			s.Remark(translate.Info, b, g.node, "the tasks that run before or after the containers now connect from the containers' bridge network")
		case bridged && onHost && s.canSplit(tasks):
			s.Remark(translate.Step, b, g.node, "a group has one network; in the Nomad file, move the tasks on the node's network to a group of their own, with their ports, services and the group's settings, and convert again")
		case bridged && onHost:
			s.Note(b, g.node, "the tasks that used the node's network now share a bridge network with the containers, and only declared ports are reachable")
		case bridged && mainTasks(tasks) > 1:
			s.Remark(translate.Step, b, g.node, "the containers now share one network namespace; check that they listen on different ports")
		}
		if bridged && !onHost {
			defer s.dockerPorts(tasks)
		}
	}
	g.bridged = mode != "host"
	// In Berth, the default of a group with a container is bridge.
	if g.bridged || slices.ContainsFunc(tasks, func(task *translate.Node) bool { return isContainer(s.str(task.Peek("driver"))) }) {
		b.SetText("mode", mode)
	}
	if name, isCNI := strings.CutPrefix(mode, "cni/"); isCNI {
		s.Once(translate.Step, b, n, "put the CNI network %s in the nodes' /etc/cni/net.d", name)
	}
	for _, port := range n.Blocks("port") {
		s.addPort(port, port.Label, port.Get("to"))
	}
	s.resolver(b, n, n.Block("dns"), "servers", "searches", "options")
	for _, task := range tasks {
		s.taskNetwork(b, task)
	}
}

// sharedInGroup matches the signs that a task depends on the other tasks of its group.
var sharedInGroup = regexp.MustCompile(`\balloc\b|NOMAD_ALLOC_DIR|NOMAD_(HOST_)?(ADDR|IP)_`)

// canSplit reports whether the tasks would run on the same nodes, and in the same way, in separate groups.
func (s *nomadScope) canSplit(tasks []*translate.Node) bool {
	independent := s.runsOnEveryNode()
	for _, task := range tasks {
		independent = independent && task.Peek("lifecycle") == nil && task.Peek("leader") == nil && task.Peek("constraint") == nil
		task.Walk(func(text string) { independent = independent && !sharedInGroup.MatchString(text) })
	}
	return independent
}

var localAddress = regexp.MustCompile(`localhost|127\.0\.0\.1|\b(ip|iptables|nft|sysctl|consul|nomad|vault) `)

// needsNodeNetwork reports whether a task on the node's network may listen there, or use the node's
// loopback addresses or interfaces.
func (s *nomadScope) needsNodeNetwork(task *translate.Node) (needs bool) {
	if isContainer(s.str(task.Peek("driver"))) && s.str(task.Peek("config").Peek("network_mode")) != "host" {
		return false
	}
	task.Walk(func(text string) { needs = needs || localAddress.MatchString(text+" ") })
	return needs || mainTasks([]*translate.Node{task}) > 0
}

// mainTasks counts the tasks that run at the same time.
func mainTasks(tasks []*translate.Node) (n int) {
	for _, task := range tasks {
		if lifecycle := task.Peek("lifecycle"); lifecycle == nil || lifecycle.Peek("sidecar").Text() == "true" {
			n++
		}
	}
	return n
}

// unreferencedPorts returns the labels of the group's and the task's dynamic ports that are not mapped,
// and that no setting passes to the task.
func (s *nomadScope) unreferencedPorts() (labels []string) {
	mentioned := map[string]bool{}
	s.task.Walk(func(text string) {
		for _, m := range portVariable.FindAllStringSubmatch(text, -1) {
			mentioned[translate.EnvName(m[1])] = true
		}
	})
	for _, n := range slices.Concat(s.group.node.Block("network").Blocks("port"), s.task.Block("resources").Block("network").Blocks("port")) {
		if b := s.group.ports[translate.EnvName(s.port(n.Label))]; b != nil && !b.Has("to") && cmp.Or(n.Peek("static").Text(), "0") == "0" && !mentioned[translate.EnvName(n.Label)] {
			labels = append(labels, n.Label)
		}
	}
	return labels
}

var portVariable = regexp.MustCompile(`NOMAD_(?:HOST_|ALLOC_)?(?:PORT|ADDR)_([\w-]+)`)

// dockerPorts limits the ports of a group whose containers Docker gives their own networks. Docker
// publishes only the ports that a task lists, and only on the node's address.
func (s *nomadScope) dockerPorts(tasks []*translate.Node) {
	listed := map[string]bool{}
	for _, task := range tasks {
		scope, config := &nomadScope{nomad: s.nomad, group: s.group, task: task}, task.Peek("config")
		for _, label := range config.Texts("ports") {
			listed[scope.port(s.inline(label))] = true
		}
		for _, entry := range config.Entries("port_map") {
			listed[scope.port(entry.Name)] = true
		}
	}
	for _, n := range s.group.node.Peek("network").Blocks("port") {
		switch b := s.group.ports[translate.EnvName(n.Label)]; {
		case !listed[b.Label]:
			b.SetText("host_address", translate.Loopback)
			s.Remark(translate.Info, b, n, "no task lists the port in config.ports, so it is published only on %s", translate.Loopback)
		case !b.Has("host_address"):
			b.SetText("host_address", berthv1.HostAddressNode)
		}
	}
	for _, task := range tasks { // Docker publishes every port in a task's resources
		for _, n := range task.Peek("resources").Peek("network").Blocks("port") {
			if b := s.group.ports[translate.EnvName(task.Label+"_"+n.Label)]; !b.Has("host_address") {
				b.SetText("host_address", berthv1.HostAddressNode)
			}
		}
	}
}

// hostNetwork limits a port to the address of a host network. Only the user knows that address, so
// it is a variable whose default keeps the port private.
func (s *nomadScope) hostNetwork(port *translate.Block, n *translate.Node) {
	network := s.str(n)
	if network == "" || network == "default" {
		return
	}
	name := "host_network_" + strings.ToLower(translate.EnvName(translate.ValidName(network, translate.MaxName)))
	if s.hostNetworks[name] == nil {
		b := &translate.Block{Kind: "variable", Label: name}
		s.hostNetworks[name] = b
		b.SetText("default", translate.Loopback)
		s.Remark(translate.Step, b, n, "the ports of host network %q are published only on %s; run the job with -var %s=ADDRESS, the node's address in that network", network, translate.Loopback, name)
	}
	port.SetExpr("host_address", "var."+name)
}

func (s *nomadScope) addPort(n *translate.Node, label string, to *translate.Node) *translate.Block {
	g := s.group
	b := g.out.Section("network").Add("port", "")
	// Names that differ only in case or punctuation would set the same variable.
	name := translate.ValidName(label, translate.MaxName)
	for g.ports[translate.EnvName(name)] != nil {
		name = g.portNames.Add(translate.ValidName(label, translate.MaxName))
	}
	b.Label = s.rename(b, n, label, name)
	b.Copy(n, "static")
	s.hostNetwork(b, n.Get("host_network"))
	if to.Text() != "-1" && g.bridged {
		b.Set("to", to)
	} else if to.Text() != "-1" && to != nil && to.Text() != n.Get("static").Text() {
		s.Omit(translate.Step, b, to, "ports are not mapped in host mode; if the task listens on %s, set static = %[1]s", to.Text())
	}
	g.ports[translate.EnvName(name)] = b
	g.ports[translate.EnvName(label)] = cmp.Or(g.ports[translate.EnvName(label)], b)
	return b
}

// taskNetwork converts the network settings in a task's resources and config.
func (s *nomadScope) taskNetwork(b *translate.Block, task *translate.Node) {
	config := task.Block("config")
	for _, port := range task.Block("resources").Block("network").Blocks("port") {
		s.group.ports[translate.EnvName(task.Label+"_"+port.Label)] = s.addPort(port, port.Label, port.Get("to"))
	}
	if mode := task.Peek("resources").Peek("network").Peek("mode"); mode != nil && (mode.Text() == "bridge") == s.group.bridged {
		mode.Used = true
	}
	scope := &nomadScope{nomad: s.nomad, group: s.group, task: task}
	for _, entry := range config.Entries("port_map") {
		switch name := scope.port(entry.Name); {
		case name == "" && scope.usesPortLabel(entry.Name):
			s.Drop(b, entry, "the group maps no such port; write %s where the task uses the label", entry.Text())
		case name == "":
			s.Omit(translate.Info, b, entry, "no port has this label, so Nomad does not publish it either")
		case s.group.bridged:
			s.group.ports[translate.EnvName(name)].Set("to", entry)
		default:
			same := slices.ContainsFunc(s.group.ports[translate.EnvName(name)].Attributes, func(a translate.Attribute) bool {
				return a == translate.Attribute{Name: "static", Expr: entry.Text()} || a == translate.Attribute{Name: "static", Expr: translate.StringExpr(entry.Text())}
			})
			s.Omit(translate.KindIf(!same), b, entry, "ports are not mapped in host mode")
		}
	}
	config.Texts("ports") // every port of the group is mapped
	scope.resolver(b, config, config, "dns_servers", "dns_search_domains", "dns_options")
	for _, entry := range config.All(translate.ScalarNode, "extra_hosts") {
		name, address, _ := strings.Cut(s.str(entry), ":")
		switch _, err := netip.ParseAddr(address); {
		case err == nil:
			b.SetEntry("extra_hosts", name, address)
		case nodeAddress.MatchString(address):
			s.Drop(b, entry, "extra_hosts takes only fixed addresses, so %s is not the node's address; replace the name with ${node.address} in env and args, and with {{ $.node.address }} in templates, "+
				"or constrain the group to one node and add that node's address to extra_hosts", name)
		default:
			s.Drop(b, entry, "%q is not NAME:IP", entry.Text())
		}
	}
}

// nodeAddress matches the values that stand for the node's address in extra_hosts.
var nodeAddress = regexp.MustCompile(`^(` + translate.HostGateway + `|\$\{(attr\.unique\.network\.ip-address|NOMAD_(HOST_)?IP_[\w-]+)\})$`)

// usesPortLabel reports whether a variable, a service or a check of the task refers to a port label.
func (s *nomadScope) usesPortLabel(label string) bool {
	var refers func(n *translate.Node) bool
	refers = func(n *translate.Node) bool {
		return n.Name == "port" && n.Text() == label || slices.ContainsFunc(n.Children, refers)
	}
	return s.mentions("NOMAD_PORT_"+label) || slices.ContainsFunc(s.task.Children, func(n *translate.Node) bool { return n.Name == "service" && refers(n) })
}

// resolver converts the hostname in n, and the name servers, search domains and options in dns.
func (s *nomadScope) resolver(b *translate.Block, n, dns *translate.Node, servers, searches, options string) {
	if hostname := n.Get("hostname"); hostname != nil && b.Has("hostname") {
		s.Drop(b, hostname, "the tasks of a group share one hostname")
	} else {
		b.SetText("hostname", s.interpolate(b, hostname))
	}
	for _, field := range [][2]string{{"servers", servers}, {"searches", searches}, {"options", options}} {
		var values []string
		for _, item := range dns.All(translate.ScalarNode, field[1]) {
			switch value := s.str(item); {
			case field[0] == "servers" && (value == "172.17.0.1" || value == "${attr.unique.network.ip-address}"):
				s.Omit(translate.Info, b, item, "the agent resolves names instead of the node's resolver at %s", value)
			case strings.Contains(value, "${"):
				s.Drop(b, item, "%s cannot be interpolated", value)
			case value == "service.consul":
				values = append(values, s.domain())
			default:
				values = append(values, value)
			}
		}
		same := &translate.Block{}
		if same.SetList(field[0], values); len(values) > 0 && b.Section("dns").Has(field[0]) && !slices.Contains(b.Section("dns").Attributes, same.Attributes[0]) {
			s.Drop(b, dns.Peek(field[1]), "the tasks of a group share one DNS configuration")
		} else {
			b.Section("dns").SetList(field[0], values)
		}
	}
}

// servicePort returns the Berth port for a service's or check's port, which may be a number.
func (s *nomadScope) servicePort(b *translate.Block, n *translate.Node) string {
	label := s.str(n)
	if name := s.port(label); name != "" || label == "" {
		return name
	}
	if _, err := strconv.ParseUint(label, 10, 16); err != nil {
		s.Drop(b, n, "the group has no port %q", label)
		return ""
	}
	field := map[bool]string{true: "to", false: "static"}[s.group.bridged]
	for _, port := range s.group.out.Section("network").Children {
		if slices.Contains(port.Attributes, translate.Attribute{Name: field, Expr: label}) {
			return port.Label
		}
	}
	port := s.addPort(&translate.Node{}, label, nil)
	port.SetExpr(field, label)
	if s.group.bridged {
		port.SetText("host_address", translate.Loopback)
		s.Remark(translate.Info, port, n, "a service needs a declared port, so port %s is declared, and published only on %s", label, translate.Loopback)
	}
	return port.Label
}
