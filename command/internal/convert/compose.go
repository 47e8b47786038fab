package convert

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
)

// compose translates a Compose project into one job with a group for each service.
//
// All groups register one Berth service, named after the project, with their Compose names as
// tags. DNS serves TAG.SERVICE.NAMESPACE.berth, so with the search domain SERVICE.NAMESPACE.berth
// a name such as "db" resolves as in Compose, and only within its project. Bridge addresses are
// private to a node, so a constraint places all groups on the same node.
type compose struct {
	*converter
	project   *types.Project
	root      *node
	services  *node
	name      string
	namespace string
	// oneShot holds the services that must complete before another service starts.
	oneShot map[string]bool
}

func convertCompose(ctx context.Context, base *converter, src []byte) error {
	project, unset, err := loadCompose(ctx, src, base.opts)
	if err != nil {
		return err
	}
	root, err := projectNode(project)
	if err != nil {
		return err
	}
	c := &compose{
		converter: base, project: project, root: root, services: root.block("services"),
		name: dnsLabel(root.get("name").text()), namespace: cmp.Or(base.opts.Namespace, "default"), oneShot: map[string]bool{},
	}
	if len(c.services.items()) == 0 {
		return fmt.Errorf("the file has no active services")
	}
	job := c.file.add("job", c.name)
	job.setText("namespace", c.namespace)
	for _, name := range unset {
		c.note(job, &node{name: name, path: name}, "the variable is not set and is read as empty; set it with -var %s=...", name)
	}
	for _, name := range slices.Sorted(maps.Keys(project.DisabledServices)) {
		c.drop(job, &node{name: name, path: "services." + name}, "the service's profile is not active; select it with -var COMPOSE_PROFILES=...")
	}
	for _, service := range project.Services {
		for name, dependency := range service.DependsOn {
			c.oneShot[name] = c.oneShot[name] || dependency.Condition == types.ServiceConditionCompletedSuccessfully
		}
	}
	if len(c.services.children) > 1 {
		constraint := job.add("constraint", "")
		constraint.setText("attribute", "node.id")
		constraint.setText("operator", "same_property")
		constraint.setText("among", c.name)
	}
	names := nameSet{}
	for _, service := range c.services.children {
		if !c.oneShot[service.name] {
			c.group(job.add("group", names.add(validName(service.name, maxName))), service)
		}
	}
	c.networks(job)
	for _, n := range root.children {
		if strings.HasPrefix(n.name, "x-") { // extension fields only hold YAML anchors
			n.ignore()
		}
	}
	c.reportLeftovers(job, root)
	return nil
}

// composeGroup is a group during its translation.
type composeGroup struct {
	out     *block
	bridged bool
	tasks   nameSet
	// volumes holds the volume blocks by their Compose name.
	volumes map[string]*block
}

func (c *compose) group(b *block, n *node) {
	n.used = true
	g := &composeGroup{out: b, tasks: nameSet{}, volumes: map[string]*block{}}
	b.set("count", cmp.Or(n.block("deploy").get("replicas"), n.get("scale")))
	c.network(g, n)
	task := g.tasks.add(validName(n.name, maxName))
	c.service(g, n, task)
	c.restart(b, n)
	for _, dependency := range n.peek("depends_on").items() {
		if init := c.services.peek(dependency.name); init != nil && c.oneShot[init.name] {
			init.used = true
			t := c.task(g, init, g.tasks.add(validName(init.name, maxName)))
			t.section("lifecycle").setText("hook", "prestart")
			c.note(t, init, "the service now runs before each instance of %s, in the same network", n.name)
			init.block("networks").ignore()
			init.get("restart")
			c.reportLeftovers(t, init)
		}
	}
	c.reportLeftovers(c.task(g, n, task), n)
}

func (c *compose) network(g *composeGroup, n *node) {
	b := g.out.add("network", "")
	mode := "bridge"
	switch networkMode := n.get("network_mode"); networkMode.text() {
	case "", "bridge":
	case "host", "none":
		mode = networkMode.text()
	default:
		c.drop(b, networkMode, "to share a network with %s, move the task to that group", networkMode.text())
	}
	b.setText("mode", mode)
	g.bridged = mode == "bridge"
	b.copy(n, "hostname")
	names, published := nameSet{}, map[string]string{}
	for _, port := range n.blocks("ports") {
		c.port(g, port, names, published)
	}
	dns := b.section("dns")
	dns.setList("servers", n.texts("dns"))
	dns.setList("searches", append([]string{c.name + "." + c.namespace + ".berth", c.namespace + ".berth"}, n.texts("dns_search")...))
	dns.setList("options", n.texts("dns_opt"))
	for _, entry := range n.all(scalarNode, "extra_hosts") {
		if name, address, _ := strings.Cut(entry.text(), "="); address == "host-gateway" {
			c.drop(b, entry, "for %s, use the node's address: ${node.address}", name)
		} else {
			b.setEntry("extra_hosts", name, address)
		}
	}
	n.texts("expose") // every port is reachable from the bridge
}

// port converts a published port. published maps the node's ports to their targets.
func (c *compose) port(g *composeGroup, n *node, names nameSet, published map[string]string) {
	network := g.out.section("network")
	target, static, address := n.get("target").text(), n.get("published").text(), n.get("host_ip").text()
	n.get("mode") // ingress and host are the same on one node
	if protocol := n.peek("protocol").text(); protocol == "tcp" || protocol == "udp" {
		n.get("protocol")
	}
	_, err := strconv.ParseUint(static, 10, 16)
	switch other, taken := published[static]; {
	case !g.bridged:
		c.drop(network, n, "port %s is not mapped in this network mode", target)
	case address != "" && address != "0.0.0.0" && address != "::":
		c.drop(network, n, "port %s is limited to %s, but Berth would publish it on all of the node's addresses", target, address)
	case taken && other == target: // TCP and UDP are always mapped together
	case taken:
		c.drop(network, n, "port %s of the node already maps to %s", static, other)
	default:
		b := network.add("port", names.add(validName(cmp.Or(n.get("name").text(), "p"+target), maxName)))
		if err == nil {
			published[static] = target
			b.setExpr("static", static)
		} else if static != "" {
			c.note(b, n, "the range %s is replaced by a dynamic port", static)
		}
		b.setExpr("to", target)
	}
}

// service registers the names of a Compose service, with its health check.
func (c *compose) service(g *composeGroup, n *node, task string) {
	b := g.out.add("service", c.name)
	tags := []string{n.name, n.get("container_name").text()}
	for _, network := range n.block("networks").items() {
		network.used = true
		tags = append(tags, network.texts("aliases")...)
	}
	for _, other := range c.services.children {
		for _, link := range other.texts("links") {
			if name, alias, _ := strings.Cut(link, ":"); name == n.name {
				tags = append(tags, alias)
			}
		}
	}
	slices.Sort(tags)
	tags = slices.DeleteFunc(slices.Compact(tags), func(tag string) bool { return tag == "" })
	b.setList("tags", tags)
	if i := slices.IndexFunc(tags, func(tag string) bool { return strings.Contains(tag, ".") }); i >= 0 {
		c.note(b, n, "the name %s does not resolve, because it contains a dot", tags[i])
	}
	if g.bridged {
		b.setText("address_mode", "alloc")
	}
	health := n.block("healthcheck")
	switch test := health.texts("test"); {
	case health.get("disable").text() == "true" || len(test) == 1 && test[0] == "NONE":
		health.ignore()
	case len(test) > 1:
		if test[0] == "CMD-SHELL" {
			test = []string{"CMD", "/bin/sh", "-c", strings.Join(test[1:], " ")}
		}
		check := b.add("check", "script")
		check.setList("command", test[1:])
		check.setText("task", task)
		check.setText("interval", cmp.Or(health.get("interval").text(), "30s"))
		check.setText("timeout", cmp.Or(health.get("timeout").text(), "30s"))
		check.copy(health, "start_period")
		if retries := health.get("retries"); retries.text() != "0" {
			check.set("failure_threshold", retries)
		}
	case health != nil:
		c.drop(b, health, "the health check has no test, and Berth ignores an image's HEALTHCHECK")
	}
}

func (c *compose) restart(group *block, n *node) {
	restart := n.get("restart")
	switch policy := restart.text(); {
	case policy == "always" || policy == "unless-stopped":
		group.section("restart").setText("mode", "delay")
	case restart != nil:
		c.drop(group, restart, "the tasks of a service job restart after any exit; run one-off work as a batch job")
	}
}

// networks reports the project's networks, which all become the node's bridge.
func (c *compose) networks(job *block) {
	networks := c.root.block("networks")
	for _, n := range networks.items() {
		if n.name == "default" && len(n.children) <= 2 && len(n.peek("ipam").items()) == 0 {
			n.ignore()
			continue
		}
		c.drop(job, n, "all services share the node's bridge, without isolation or fixed addresses")
	}
}
