package jobspec

import (
	"fmt"
	"strings"
	"unicode"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/jobspec/internal/syntax"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// dnsLabel matches a service name, which must be a DNS label (RFC 1123).
var dnsLabel = resource.Pattern(`^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$`)

func (c *checker) services(job *berthv1.Job, g *berthv1.Group, path string) {
	keys := elementKeysOf(g, "services")
	for i, s := range g.GetServices() {
		at := path + ".services[" + keys[i] + "]"
		if s.GetName() != "" && !dnsLabel.MatchString(s.GetName()) {
			c.add(at+".name", `use at most 63 lower-case letters, digits and "-", starting and ending with a letter or digit`,
				"service name %q is not a valid DNS label", syntax.Clip(s.GetName()))
		}
		c.port(g, s.GetPort(), at+".port")
		for _, tag := range append(s.GetTags()[:len(s.GetTags()):len(s.GetTags())], s.GetCanaryTags()...) {
			if tag == "" || len(tag) > 255 || strings.ContainsFunc(tag, unicode.IsSpace) {
				c.add(at+".tags", "", "tag %q is empty, contains whitespace or exceeds 255 bytes", syntax.Clip(tag))
			}
		}
		c.keys(s.GetMeta(), at+".meta")
		names := elementKeysOf(s, "checks")
		for k, check := range s.GetChecks() {
			c.check(g, s, check, at+".checks["+names[k]+"]")
		}
	}
}

// port checks a reference to one of the group's ports.
func (c *checker) port(g *berthv1.Group, name, path string) {
	if name == "" {
		return
	}
	var names []string
	for _, p := range g.GetNetwork().GetPorts() {
		if p.GetName() == name {
			return
		}
		names = append(names, p.GetName())
	}
	remedy := syntax.DidYouMean(name, names)
	if remedy == "" {
		remedy = fmt.Sprintf("add port %q {} to the group's network", syntax.Clip(name))
	}
	c.add(path, remedy, "group %q has no port %q", g.GetName(), syntax.Clip(name))
}

func (c *checker) check(g *berthv1.Group, s *berthv1.Service, k *berthv1.Check, path string) {
	c.port(g, k.GetPort(), path+".port")
	c.interval(k.GetInterval(), "a check", path)
	if k.Timeout != nil && k.GetTimeout().AsDuration() == 0 {
		c.add(path+".timeout", "", "the timeout of a check cannot be 0")
	}
	c.name(k.GetName(), "check", path+".name")
	switch kind := checkType(k); kind {
	case "":
		c.add(path+".type", `set type to "http", "tcp", "grpc", "script" or "image"`, "check %q has no type", syntax.Clip(k.GetName()))
	case "script":
		c.script(g, k, path)
	case "image":
		c.imageCheck(g, k, path)
	default:
		if len(k.GetCommand()) > 0 {
			c.add(path+".command", `use type = "script"`, "a %s check cannot have a command", kind)
		}
		if k.GetPort() == "" && s.GetPort() == "" {
			c.add(path+".port", "", "a %s check needs a port, but service %q has none", kind, s.GetName())
		}
	}
	if t := k.GetTask(); t != "" {
		c.taskName(g, t, path+".task")
	}
	if p := k.GetPath(); p != "" && !strings.HasPrefix(p, "/") {
		c.add(path+".path", "", "path %q must start with /", syntax.Clip(p))
	}
	if m := k.GetMethod(); m != "" && strings.Trim(m, "ABCDEFGHIJKLMNOPQRSTUVWXYZ") != "" {
		c.add(path+".method", `use a method such as "GET" or "HEAD"`, "invalid HTTP method %q", syntax.Clip(m))
	}
	if e := k.GetExpectStatus(); e == "" {
		return
	} else if _, err := berthv1.ParseStatuses(e); err != nil {
		c.add(path+".expect_status", `use statuses and ranges, such as "200", "200-299" or "200,404"`, "invalid expect_status %q", syntax.Clip(e))
	}
}

// checkType returns a check's type, which defaults to its name: check "http" {}.
func checkType(k *berthv1.Check) string {
	switch name := k.GetName(); {
	case k.GetType() != "":
		return k.GetType()
	case name == "http" || name == "tcp" || name == "grpc" || name == "script":
		return name
	}
	return ""
}

func (c *checker) script(g *berthv1.Group, k *berthv1.Check, path string) {
	if len(k.GetCommand()) == 0 {
		c.add(path+".command", `set command = ["/bin/check"]`, "a script check has no command")
	}
	mains := 0
	for _, t := range g.GetTasks() {
		if t.GetLifecycle() == nil {
			mains++
		}
	}
	if k.GetTask() == "" && mains > 1 {
		c.add(path+".task", "", "a script check must set task, because group %q has several main tasks", g.GetName())
	}
}

func (c *checker) imageCheck(g *berthv1.Group, k *berthv1.Check, path string) {
	if len(k.GetCommand()) > 0 {
		c.add(path+".command", `use type = "script"`, "an image check cannot have a command")
	}
	var drivers []string
	for _, t := range g.GetTasks() {
		if t.GetName() == k.GetTask() || k.GetTask() == "" && t.GetLifecycle() == nil {
			drivers = append(drivers, t.GetDriver())
		}
	}
	switch {
	case len(drivers) > 1:
		c.add(path+".task", "", "an image check must set task, because group %q has several main tasks", g.GetName())
	case len(drivers) == 1 && drivers[0] != "container":
		c.add(path+".type", `use type = "script"`, "an image check needs the container driver")
	}
}

func (c *checker) taskName(g *berthv1.Group, name, path string) {
	var names []string
	for _, t := range g.GetTasks() {
		if t.GetName() == name {
			return
		}
		names = append(names, t.GetName())
	}
	c.add(path, syntax.DidYouMean(name, names), "group %q has no task %q", g.GetName(), syntax.Clip(name))
}
