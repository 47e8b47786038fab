package convert

import (
	"cmp"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// network converts the group's network, and the ports and settings that its tasks declare.
func (s *nomadScope) network(tasks []*node) {
	g := s.group
	n, b := g.node.block("network"), g.out.section("network")
	mode := s.str(n.get("mode"))
	// Nomad's default mode is host, but Docker then puts each container on its own bridge.
	var bridged, onHost bool
	for _, task := range tasks {
		config := task.block("config")
		switch taskMode := config.get("network_mode"); {
		case !isContainer(s.str(task.peek("driver"))) || s.str(taskMode) == "host":
			onHost = true
		case taskMode != nil && !slices.Contains([]string{"", "bridge", "default", "slirp4netns", "pasta"}, s.str(taskMode)):
			if name := s.str(taskMode); name == "none" || strings.Contains(name, ":") {
				s.drop(b, taskMode, "all tasks of a group share the group's network")
			} else {
				s.omit(Step, b, taskMode, `define the Docker network as a CNI network in the nodes' /etc/cni/net.d, set mode = "cni/%s", and reach other jobs as NAME.%s`, name, s.domain())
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
			s.remark(Info, b, g.node, "the tasks that run before or after the containers now connect from the containers' bridge network")
		case bridged && onHost && s.canSplit(tasks):
			s.remark(Step, b, g.node, "a group has one network; in the Nomad file, move the tasks on the node's network to a group of their own, with their ports, services and the group's settings, and convert again")
		case bridged && onHost:
			s.note(b, g.node, "the tasks that used the node's network now share a bridge network with the containers, and only declared ports are reachable")
		case bridged && mainTasks(tasks) > 1:
			s.remark(Step, b, g.node, "the containers now share one network namespace; check that they listen on different ports")
		}
		if bridged && !onHost {
			defer s.dockerPorts(tasks)
		}
	}
	g.bridged = mode != "host"
	// In Berth, the default of a group with a container is bridge.
	if g.bridged || slices.ContainsFunc(tasks, func(task *node) bool { return isContainer(s.str(task.peek("driver"))) }) {
		b.setText("mode", mode)
	}
	if name, isCNI := strings.CutPrefix(mode, "cni/"); isCNI {
		s.once(Step, b, n, "put the CNI network %s in the nodes' /etc/cni/net.d", name)
	}
	for _, port := range n.blocks("port") {
		s.addPort(port, port.label, port.get("to"))
	}
	s.resolver(b, n, n.block("dns"), "servers", "searches", "options")
	for _, task := range tasks {
		s.taskNetwork(b, task)
	}
}

// sharedInGroup matches the signs that a task depends on the other tasks of its group.
var sharedInGroup = regexp.MustCompile(`\balloc\b|NOMAD_ALLOC_DIR|NOMAD_(HOST_)?(ADDR|IP)_`)

// canSplit reports whether the tasks would run on the same nodes, and in the same way, in separate groups.
func (s *nomadScope) canSplit(tasks []*node) bool {
	independent := s.runsOnEveryNode()
	for _, task := range tasks {
		independent = independent && task.peek("lifecycle") == nil && task.peek("leader") == nil && task.peek("constraint") == nil
		task.walk(func(text string) { independent = independent && !sharedInGroup.MatchString(text) })
	}
	return independent
}

var localAddress = regexp.MustCompile(`localhost|127\.0\.0\.1|\b(ip|iptables|nft|sysctl|consul|nomad|vault) `)

// needsNodeNetwork reports whether a task on the node's network may listen there, or use the node's
// loopback addresses or interfaces.
func (s *nomadScope) needsNodeNetwork(task *node) (needs bool) {
	if isContainer(s.str(task.peek("driver"))) && s.str(task.peek("config").peek("network_mode")) != "host" {
		return false
	}
	task.walk(func(text string) { needs = needs || localAddress.MatchString(text+" ") })
	return needs || mainTasks([]*node{task}) > 0
}

// mainTasks counts the tasks that run at the same time.
func mainTasks(tasks []*node) (n int) {
	for _, task := range tasks {
		if lifecycle := task.peek("lifecycle"); lifecycle == nil || lifecycle.peek("sidecar").text() == "true" {
			n++
		}
	}
	return n
}

// unreferencedPorts returns the labels of the group's and the task's dynamic ports that are not mapped,
// and that no setting passes to the task.
func (s *nomadScope) unreferencedPorts() (labels []string) {
	mentioned := map[string]bool{}
	s.task.walk(func(text string) {
		for _, m := range portVariable.FindAllStringSubmatch(text, -1) {
			mentioned[envName(m[1])] = true
		}
	})
	for _, n := range slices.Concat(s.group.node.block("network").blocks("port"), s.task.block("resources").block("network").blocks("port")) {
		if b := s.group.ports[envName(s.port(n.label))]; b != nil && !b.has("to") && cmp.Or(n.peek("static").text(), "0") == "0" && !mentioned[envName(n.label)] {
			labels = append(labels, n.label)
		}
	}
	return labels
}

var portVariable = regexp.MustCompile(`NOMAD_(?:HOST_|ALLOC_)?(?:PORT|ADDR)_([\w-]+)`)

// dockerPorts limits the ports of a group whose containers Docker gives their own networks. Docker
// publishes only the ports that a task lists, and only on the node's address.
func (s *nomadScope) dockerPorts(tasks []*node) {
	listed := map[string]bool{}
	for _, task := range tasks {
		scope, config := &nomadScope{nomad: s.nomad, group: s.group, task: task}, task.peek("config")
		for _, label := range config.texts("ports") {
			listed[scope.port(s.inline(label))] = true
		}
		for _, entry := range config.entries("port_map") {
			listed[scope.port(entry.name)] = true
		}
	}
	for _, n := range s.group.node.peek("network").blocks("port") {
		switch b := s.group.ports[envName(n.label)]; {
		case !listed[b.label]:
			b.setText("host_address", loopback)
			s.remark(Info, b, n, "no task lists the port in config.ports, so it is published only on %s", loopback)
		case !b.has("host_address"):
			b.setText("host_address", berthv1.HostAddressNode)
		}
	}
	for _, task := range tasks { // Docker publishes every port in a task's resources
		for _, n := range task.peek("resources").peek("network").blocks("port") {
			if b := s.group.ports[envName(task.label+"_"+n.label)]; !b.has("host_address") {
				b.setText("host_address", berthv1.HostAddressNode)
			}
		}
	}
}

const loopback = "127.0.0.1"

// hostNetwork limits a port to the address of a host network. Only the user knows that address, so
// it is a variable whose default keeps the port private.
func (s *nomadScope) hostNetwork(port *block, n *node) {
	network := s.str(n)
	if network == "" || network == "default" {
		return
	}
	name := "host_network_" + strings.ToLower(envName(validName(network, maxName)))
	if s.hostNetworks[name] == nil {
		b := &block{kind: "variable", label: name}
		s.hostNetworks[name] = b
		b.setText("default", loopback)
		s.remark(Step, b, n, "the ports of host network %q are published only on %s; run the job with -var %s=ADDRESS, the node's address in that network", network, loopback, name)
	}
	port.setExpr("host_address", "var."+name)
}

func (s *nomadScope) addPort(n *node, label string, to *node) *block {
	g := s.group
	b := g.out.section("network").add("port", "")
	// Names that differ only in case or punctuation would set the same variable.
	name := validName(label, maxName)
	for g.ports[envName(name)] != nil {
		name = g.portNames.add(validName(label, maxName))
	}
	b.label = s.rename(b, n, label, name)
	b.copy(n, "static")
	s.hostNetwork(b, n.get("host_network"))
	if to.text() != "-1" && g.bridged {
		b.set("to", to)
	} else if to.text() != "-1" && to != nil && to.text() != n.get("static").text() {
		s.omit(Step, b, to, "ports are not mapped in host mode; if the task listens on %s, set static = %[1]s", to.text())
	}
	g.ports[envName(name)] = b
	g.ports[envName(label)] = cmp.Or(g.ports[envName(label)], b)
	return b
}

// taskNetwork converts the network settings in a task's resources and config.
func (s *nomadScope) taskNetwork(b *block, task *node) {
	config := task.block("config")
	for _, port := range task.block("resources").block("network").blocks("port") {
		s.group.ports[envName(task.label+"_"+port.label)] = s.addPort(port, port.label, port.get("to"))
	}
	if mode := task.peek("resources").peek("network").peek("mode"); mode != nil && (mode.text() == "bridge") == s.group.bridged {
		mode.used = true
	}
	scope := &nomadScope{nomad: s.nomad, group: s.group, task: task}
	for _, entry := range config.entries("port_map") {
		switch name := scope.port(entry.name); {
		case name == "" && scope.usesPortLabel(entry.name):
			s.drop(b, entry, "the group maps no such port; write %s where the task uses the label", entry.text())
		case name == "":
			s.omit(Info, b, entry, "no port has this label, so Nomad does not publish it either")
		case s.group.bridged:
			s.group.ports[envName(name)].set("to", entry)
		default:
			same := slices.ContainsFunc(s.group.ports[envName(name)].attributes, func(a attribute) bool {
				return a == attribute{"static", entry.text()} || a == attribute{"static", stringExpr(entry.text())}
			})
			s.omit(kindIf(!same), b, entry, "ports are not mapped in host mode")
		}
	}
	config.texts("ports") // every port of the group is mapped
	scope.resolver(b, config, config, "dns_servers", "dns_search_domains", "dns_options")
	for _, entry := range config.all(scalarNode, "extra_hosts") {
		name, address, _ := strings.Cut(s.str(entry), ":")
		switch _, err := netip.ParseAddr(address); {
		case err == nil:
			b.setEntry("extra_hosts", name, address)
		case nodeAddress.MatchString(address):
			s.drop(b, entry, "extra_hosts takes only fixed addresses, so %s is not the node's address; replace the name with ${node.address} in env and args, and with {{ $.node.address }} in templates, "+
				"or constrain the group to one node and add that node's address to extra_hosts", name)
		default:
			s.drop(b, entry, "%q is not NAME:IP", entry.text())
		}
	}
}

// nodeAddress matches the values that stand for the node's address in extra_hosts.
var nodeAddress = regexp.MustCompile(`^(` + hostGateway + `|\$\{(attr\.unique\.network\.ip-address|NOMAD_(HOST_)?IP_[\w-]+)\})$`)

// usesPortLabel reports whether a variable, a service or a check of the task refers to a port label.
func (s *nomadScope) usesPortLabel(label string) bool {
	var refers func(n *node) bool
	refers = func(n *node) bool {
		return n.name == "port" && n.text() == label || slices.ContainsFunc(n.children, refers)
	}
	return s.mentions("NOMAD_PORT_"+label) || slices.ContainsFunc(s.task.children, func(n *node) bool { return n.name == "service" && refers(n) })
}

// resolver converts the hostname in n, and the name servers, search domains and options in dns.
func (s *nomadScope) resolver(b *block, n, dns *node, servers, searches, options string) {
	if hostname := n.get("hostname"); hostname != nil && b.has("hostname") {
		s.drop(b, hostname, "the tasks of a group share one hostname")
	} else {
		b.setText("hostname", s.interpolate(b, hostname))
	}
	for _, field := range [][2]string{{"servers", servers}, {"searches", searches}, {"options", options}} {
		var values []string
		for _, item := range dns.all(scalarNode, field[1]) {
			switch value := s.str(item); {
			case field[0] == "servers" && (value == "172.17.0.1" || value == "${attr.unique.network.ip-address}"):
				s.omit(Info, b, item, "the agent resolves names instead of the node's resolver at %s", value)
			case strings.Contains(value, "${"):
				s.drop(b, item, "%s cannot be interpolated", value)
			case value == "service.consul":
				values = append(values, s.domain())
			default:
				values = append(values, value)
			}
		}
		same := &block{}
		if same.setList(field[0], values); len(values) > 0 && b.section("dns").has(field[0]) && !slices.Contains(b.section("dns").attributes, same.attributes[0]) {
			s.drop(b, dns.peek(field[1]), "the tasks of a group share one DNS configuration")
		} else {
			b.section("dns").setList(field[0], values)
		}
	}
}

// servicePort returns the Berth port for a service's or check's port, which may be a number.
func (s *nomadScope) servicePort(b *block, n *node) string {
	label := s.str(n)
	if name := s.port(label); name != "" || label == "" {
		return name
	}
	if _, err := strconv.ParseUint(label, 10, 16); err != nil {
		s.drop(b, n, "the group has no port %q", label)
		return ""
	}
	field := map[bool]string{true: "to", false: "static"}[s.group.bridged]
	for _, port := range s.group.out.section("network").children {
		if slices.Contains(port.attributes, attribute{field, label}) {
			return port.label
		}
	}
	port := s.addPort(&node{}, label, nil)
	port.setExpr(field, label)
	if s.group.bridged {
		port.setText("host_address", loopback)
		s.remark(Info, port, n, "a service needs a declared port, so port %s is declared, and published only on %s", label, loopback)
	}
	return port.label
}
