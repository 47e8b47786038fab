package convert

import (
	"cmp"
	"net/netip"
	"slices"
	"strconv"
	"strings"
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
		case taskMode != nil && s.str(taskMode) != "bridge":
			s.drop(b, taskMode, "all tasks of a group share the group's network")
			fallthrough
		default:
			bridged = true
		}
	}
	if mode == "" || mode == "host" {
		mode = map[bool]string{true: "bridge", false: "host"}[bridged]
		if bridged && (onHost || len(tasks) > 1) {
			s.note(b, g.node, "the tasks now share one bridge network namespace; they must listen on different ports, and only declared ports are reachable")
		}
	}
	g.bridged = mode != "host"
	if g.bridged {
		b.setText("mode", mode)
	}
	for _, port := range n.blocks("port") {
		s.addPort(port, port.label, port.get("to"))
	}
	s.resolver(b, n, n.block("dns"), "servers", "searches", "options")
	for _, task := range tasks {
		s.taskNetwork(b, task)
	}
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
	if to.text() != "-1" && g.bridged {
		b.set("to", to)
	} else if to.text() != "-1" && to != nil && to.text() != n.get("static").text() {
		s.drop(b, to, "ports are not mapped in host mode")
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
	scope := &nomadScope{nomad: s.nomad, group: s.group, task: task}
	for _, entry := range config.entries("port_map") {
		if name := scope.port(entry.name); name != "" && s.group.bridged {
			s.group.ports[envName(name)].set("to", entry)
		} else {
			s.drop(b, entry, "the group maps no such port")
		}
	}
	config.texts("ports") // every port of the group is mapped
	scope.resolver(b, config, config, "dns_servers", "dns_search_domains", "dns_options")
	for _, entry := range config.all(scalarNode, "extra_hosts") {
		name, address, _ := strings.Cut(s.str(entry), ":")
		if _, err := netip.ParseAddr(address); err != nil {
			s.drop(b, entry, "%q is not NAME:IP", entry.text())
			continue
		}
		b.setEntry("extra_hosts", name, address)
	}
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
			if value := s.str(item); strings.Contains(value, "${") {
				s.drop(b, item, "%s cannot be interpolated", value)
			} else {
				values = append(values, value)
			}
		}
		if len(values) > 0 && b.section("dns").has(field[0]) {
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
	s.note(port, n, "services refer to declared ports, so port %s is now declared and reachable on the node", label)
	return port.label
}
