package translate

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"
)

// RouteTree is a part of Traefik's dynamic configuration. Its values are strings, lists or routeTrees.
type RouteTree map[string]any

// child returns the subtree at a path, and creates it if necessary.
func (t RouteTree) child(path ...string) RouteTree {
	for _, key := range path {
		if _, ok := t[key].(RouteTree); !ok {
			t[key] = RouteTree{}
		}
		t = t[key].(RouteTree)
	}
	return t
}

// Merge adds the routers, services and middlewares of other to t.
func (t RouteTree) Merge(other RouteTree) {
	for protocol := range other {
		for kind := range other.child(protocol) {
			maps.Copy(t.child(protocol, kind), other.child(protocol, kind))
		}
	}
}

var (
	// TraefikLabel matches the labels of Traefik 2 and later: protocol, kind, name and option.
	TraefikLabel = regexp.MustCompile(`(?i)^traefik\.(http|tcp|udp)\.(routers|services|middlewares)\.([^.]+)((?:\.[^.]+){1,8})$`)
	// traefikSwitch matches the labels that configure the provider rather than a route.
	traefikSwitch   = regexp.MustCompile(`(?i)^traefik\.(enable|docker\.\w+|swarm\.\w+|consulcatalog\.canary|nomad\.canary)$`)
	traefikProvider = regexp.MustCompile(`@(docker|swarm|consulcatalog|nomad)\b`)
	traefikIndex    = regexp.MustCompile(`^(\w+)\[(\d)\]$`)
	traefikLists    = []string{
		"entrypoints", "middlewares", "sans", "users", "prefixes", "sourcerange", "status", "authresponseheaders", "authrequestheaders",
		"allowedhosts", "hostsproxyheaders", "excludedips", "excludedcontenttypes", "accesscontrolallowmethods",
		"accesscontrolallowheaders", "accesscontrolalloworiginlist", "accesscontrolexposeheaders",
	}
)

// Backend describes the service that carries the labels.
type Backend struct {
	Name string
	// Server returns the value of a server's address, for the port in a label or else "".
	Server func(port string) string
}

// TraefikRoutes translates labels. It returns false if a label is unknown, such as one of Traefik 1.
func TraefikRoutes(labels map[string]string, b Backend) (RouteTree, bool) {
	routes := RouteTree{}
	for _, key := range SortedKeys(labels) {
		m := TraefikLabel.FindStringSubmatch(key)
		if m == nil && traefikSwitch.MatchString(key) {
			continue
		} else if m == nil {
			return nil, false
		}
		routes.child(strings.ToLower(m[1]), strings.ToLower(m[2]), m[3]).setOption(strings.Split(m[4][1:], "."), labels[key])
	}
	if len(routes) == 0 || routes["http"] != nil && routes.child("http")["routers"] == nil {
		routes.child("http", "routers", b.Name)
	}
	for protocol := range routes {
		routes.child(protocol).complete(protocol, b)
	}
	return routes, true
}

func (t RouteTree) setOption(path []string, value string) {
	for _, key := range path[:len(path)-1] {
		m := traefikIndex.FindStringSubmatch(key)
		if m == nil {
			t = t.child(strings.ToLower(key))
			continue
		}
		list, _ := t[m[1]].([]RouteTree)
		index, _ := strconv.Atoi(m[2])
		for len(list) <= index {
			list = append(list, RouteTree{})
		}
		t[m[1]] = list
		t = list[index]
	}
	key, value := path[len(path)-1], traefikProvider.ReplaceAllString(value, "@file")
	switch lower := strings.ToLower(key); {
	case slices.Contains(traefikLists, lower):
		t[lower] = CommaList(value)
	case lower == "tls" || lower == "compress" || lower == "cookie": // true enables a section with its defaults
		if value == "true" {
			t.child(lower)
		}
	case slices.Contains([]string{"rule", "service", "port", "scheme"}, lower):
		t[lower] = value
	default:
		t[key] = value // the name of a header keeps its case
	}
}

// complete adds what Traefik's providers derive from a container: the service, its servers and the default rule.
func (t RouteTree) complete(protocol string, b Backend) {
	names := SortedKeys(t.child("services"))
	for name := range t.child("routers") {
		router := t.child("routers", name)
		if router["service"] == nil && len(names) > 0 {
			router["service"] = names[0]
		} else if router["service"] == nil || router["service"] == b.Name && len(names) == 0 {
			router["service"] = b.Name
			t.child("services", b.Name)
		}
		if router["rule"] == nil && protocol == "http" {
			router["rule"] = "Host(`" + b.Name + "`)"
		}
	}
	for name := range t.child("services") {
		balancer := t.child("services", name, "loadbalancer")
		port, _ := balancer.child("server")["port"].(string)
		scheme, _ := balancer.child("server")["scheme"].(string)
		delete(balancer, "server")
		server := RouteTree{"address": b.Server(port)}
		if protocol == "http" {
			server = RouteTree{"url": cmp.Or(scheme, "http") + "://" + b.Server(port)}
		}
		balancer["servers"] = []RouteTree{server}
	}
	maps.DeleteFunc(t, func(kind string, _ any) bool { return len(t.child(kind)) == 0 }) // Traefik refuses an empty section
}

// Template returns t as the data of a template.
func (t RouteTree) Template() string {
	var b strings.Builder
	encoder := yaml.NewEncoder(&b)
	encoder.SetIndent(2)
	_ = encoder.Encode(t) // maps, lists and strings always encode
	_ = encoder.Close()
	return strings.ReplaceAll(b.String(), "{{", `{{"{{"}}`)
}

// routesDir is the directory that Traefik's file provider watches.
const routesDir = "/local/routes"

// AddRoutes adds a template for Traefik's file provider to a task.
func AddRoutes(task *Block, name, data string) {
	b := task.Add("template", "")
	b.SetText("destination", "routes/"+ValidName(name, MaxName)+".yaml")
	b.SetText("change_mode", "none")
	b.SetText("data", data)
}

// SuggestRoutes prints the template for a Traefik that runs in another job.
func (c *Converter) SuggestRoutes(b *Block, n *Node, name, data, condition string) {
	c.Remark(Step, b, n, "Traefik cannot read routes from Berth; add the template in the comment below to Traefik's task%s, and set providers.file.directory to %s", condition, routesDir)
	task := &Block{}
	AddRoutes(task, name, data)
	b.list(task)
}
