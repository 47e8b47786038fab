package convert

import (
	"cmp"
	"context"
	"errors"
	"path/filepath"
	"strings"
)

// compose translates a Compose project into one job with a group for each service.
//
// All groups register one Berth service, named after the project, with their Compose names as
// tags. DNS serves TAG.SERVICE.NAMESPACE.berth, so with the search domain SERVICE.NAMESPACE.berth
// a name such as "db" resolves as in Compose, and only within its project. Health checks belong to
// separate services, because Compose resolves a name whatever its health. Bridge addresses are
// private to a node, so a constraint places all groups on the same node.
type compose struct {
	*converter
	*composeSource
	root      *node
	services  *node
	name      string
	namespace string
	// awaited holds the depends_on conditions that other services set on a service.
	awaited map[awaitedCondition]bool
	// groups holds the group of each service. A service in another's network shares its group.
	groups map[string]*composeGroup
	// mounts caches mountsOf.
	mounts map[string][]composeMount
	// writers holds the groups that write to each volume.
	writers map[string]map[*composeGroup]bool
	// gpuUsers holds the services that request a GPU.
	gpuUsers map[*node]bool
	// text holds the values in which one service can refer to another.
	text string
	// routes holds the translated Traefik labels. proxy is the service that gets them, or nil.
	routes routeTree
	proxy  *node
	// routed holds the ports that the load balancer forwards to, by their Berth service.
	routed map[string]routedPort
	// published holds the static ports of the groups that are converted so far.
	published []portClaim
	// hasBalancer is set if a load balancer serves all of the project's routes.
	hasBalancer bool
	// swarm is set if the file is written for docker stack deploy.
	swarm bool
	// healLabel is the label that selects services for autoheal, or "all".
	healLabel string
}

type awaitedCondition struct{ service, condition string }

// composeGroup is a group during its translation.
type composeGroup struct {
	out *block
	// owner is the service whose network the group has.
	owner   *node
	members []*node
	bridged bool
	// volumes holds the volume blocks by their Compose name.
	volumes map[string]*block
	// exclusive is set if a static port or a claim makes an update stop the old instance first.
	exclusive bool
	// sharesData is set if the group writes to data that no claim protects.
	sharesData bool
}

func convertCompose(ctx context.Context, base *converter, src []byte) error {
	source, err := loadCompose(ctx, src, base.opts)
	if err != nil {
		return err
	}
	root, err := source.tree()
	if err != nil {
		return err
	}
	c := &compose{
		converter: base, composeSource: source, root: root, services: root.block("services"),
		name: dnsLabel(root.get("name").text()), namespace: cmp.Or(base.opts.Namespace, "default"),
		awaited: map[awaitedCondition]bool{}, groups: map[string]*composeGroup{},
		mounts: map[string][]composeMount{}, writers: map[string]map[*composeGroup]bool{}, gpuUsers: map[*node]bool{},
		routed: map[string]routedPort{},
	}
	if len(c.services.items()) == 0 {
		if len(c.unread) > 0 {
			return errors.New("the file has no active services; " + c.unreadStep())
		}
		return errors.New("the file has no active services")
	}
	job := c.file.add("job", c.name)
	job.setText("namespace", c.namespace)
	c.inputs(job)
	c.removeWatchers(job)
	if len(c.services.children) > 1 {
		constraint := job.add("constraint", "")
		constraint.setText("attribute", "node.id")
		constraint.setText("operator", "same_property")
		constraint.setText("among", c.name)
	}
	groups := c.survey(job)
	c.swarm = c.isStack()
	c.collectRoutes(job)
	c.loadBalancer(job)
	for _, g := range groups {
		c.group(g)
	}
	c.networks(job)
	c.unusedDefinitions()
	c.reportLeftovers(job, root)
	return nil
}

// inputs reports the variables, profiles and files that the conversion has not used.
func (c *compose) inputs(job *block) {
	for _, name := range sortedKeys(c.unset) {
		c.remark(Step, job, &node{name: name, path: name}, "the variable is not set and is read as empty; set it with -var %s=...", name)
	}
	for _, name := range sortedKeys(c.omitted) {
		if !c.unset[name] {
			c.remark(Step, job, &node{name: name, path: name}, "the variable is not set, so it is left out of env; set it with -var %s=...", name)
		}
	}
	for _, name := range sortedKeys(c.project.DisabledServices) {
		c.omit(Info, job, &node{name: name, path: "services." + name}, "the service's profile is not active; select it with -var COMPOSE_PROFILES=...")
	}
	if len(c.unread) > 0 {
		c.remark(Step, job, &node{name: "COMPOSE_FILE", path: "COMPOSE_FILE"}, "%s", c.unreadStep())
	}
	for _, name := range c.merged {
		c.remark(Info, job, &node{name: filepath.Base(name), path: filepath.Base(name)}, "the file is merged into the project")
	}
}

// survey collects what the services need to know about each other, and returns the groups.
func (c *compose) survey(job *block) (groups []*composeGroup) {
	var text strings.Builder
	for _, n := range c.services.children {
		for name, dependency := range c.project.Services[n.name].DependsOn {
			c.awaited[awaitedCondition{name, dependency.Condition}] = true
		}
		text.WriteString(referenceText(n))
	}
	c.text = text.String()
	names := nameSet{}
	for _, n := range c.services.children {
		if c.networkOwner(n) == n {
			g := &composeGroup{out: job.add("group", names.add(validName(n.name, maxName))), owner: n, members: []*node{n}, volumes: map[string]*block{}}
			c.groups[n.name], groups = g, append(groups, g)
		}
	}
	for _, n := range c.services.children {
		g := c.groups[c.networkOwner(n).name]
		if c.groups[n.name] = g; g.owner != n {
			g.members = append(g.members, n)
		}
		c.recordWrites(g, n)
	}
	return groups
}

// referenceText returns the values in which a service can refer to another.
func referenceText(n *node) string {
	var text strings.Builder
	for _, key := range []string{"environment", "command", "entrypoint", "healthcheck"} {
		if values := n.peek(key); values != nil {
			values.walk(func(value string) { text.WriteString(value + "\n") })
		}
	}
	return text.String()
}

// networkOwner returns the service in whose group n runs. The mode service:NAME implies a dependency,
// so there is no cycle.
func (c *compose) networkOwner(n *node) *node {
	kind, name, _ := strings.Cut(n.peek("network_mode").text(), ":")
	if name == "" || c.mustComplete(n) {
		return n
	}
	for _, other := range c.services.children {
		if kind == "service" && other.name == name {
			return c.networkOwner(other)
		}
		if kind == "container" && other.peek("container_name").text() == name && other.peek("network_mode") == nil {
			return other
		}
	}
	return n
}

func (c *compose) group(g *composeGroup) {
	b, n := g.out, g.owner
	b.set("count", cmp.Or(n.block("deploy").get("replicas"), n.get("scale")))
	c.network(g)
	c.names(g)
	c.routedServices(g)
	if !c.restart(b.section("restart"), n) {
		b.section("reschedule").setExpr("attempts", "0")
	}
	c.update(b, n)
	names := nameSet{}
	for _, member := range g.members {
		member.used = true
		name := names.add(validName(member.name, maxName))
		c.health(g, member, name)
		waits := c.dependencies(g, member)
		task := c.task(g, member, name)
		waitInTemplate(task, waits)
		if member != n {
			c.join(task, member)
		}
		c.reportLeftovers(task, member)
	}
	if g.sharesData && !g.exclusive { // Compose stops a container before it starts the replacement
		b.section("stateful").setText("order", "parallel")
	}
}

// join makes the task of a service with network_mode: service:NAME a sidecar of that service.
func (c *compose) join(task *block, n *node) {
	mode := n.get("network_mode")
	n.get("container_name") // Docker does not resolve the name of a container without its own network
	task.section("lifecycle").setText("hook", "poststart")
	task.section("lifecycle").setExpr("sidecar", "true")
	if !c.restart(task.section("restart"), n) {
		c.note(task, mode, "if the task fails, the service whose network it shares stops too")
	}
}

// unusedDefinitions marks the top-level definitions that no active service uses, which Compose ignores.
func (c *compose) unusedDefinitions() {
	for _, n := range c.root.children {
		if strings.HasPrefix(n.name, "x-") { // extension fields only hold YAML anchors
			n.ignore()
		}
	}
	for _, kind := range []string{"volumes", "secrets", "configs"} {
		for _, n := range c.root.block(kind).items() {
			if !n.used {
				n.ignore()
			}
		}
	}
}
