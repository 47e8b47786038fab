package convert

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// fabioIgnores returns why Fabio has no routes for a service whatever its tags, or "".
func (s *nomadScope) fabioIgnores(n *node) string {
	switch provider := n.peek("provider"); {
	case provider.text() != "" && s.str(provider) != "consul":
		return "reads only Consul's services"
	case n.peek("check") == nil:
		return "ignores a service without a check"
	}
	return ""
}

// fabioTags returns the urlprefix- tags that Fabio serves, without their prefix.
func (s *nomadScope) fabioTags(b *block, n *node) (tags []string) {
	for _, text := range n.texts("tags") {
		if tag, ok := strings.CutPrefix(s.jobNames().Replace(s.withKnownValues(text)), "urlprefix-"); ok {
			tags = append(tags, tag)
		}
	}
	if reason := s.fabioIgnores(n); reason != "" && len(tags) > 0 {
		s.remark(Info, b, n, "the urlprefix- tags get no route, because Fabio %s; to expose the service, add a route to a load balancer", reason)
		return nil
	}
	return tags
}

// fabioRoutes prints a service's urlprefix- tags as a template of Fabio's route commands. It prints
// nothing if a tag has an option that changes the command's form, or a value that needs quoting.
func (s *nomadScope) fabioRoutes(b *block, n *node, tags []string) {
	var lines []string
	for _, tag := range tags {
		fields := strings.Fields(tag)
		if len(fields) == 0 || printable(tag) != tag || strings.ContainsAny(tag, `"${`) || strings.Contains(tag, "proto=") || strings.Contains(tag, "redirect=") || strings.Contains(tag, "weight=") {
			return
		}
		route := fmt.Sprintf("route add %s %s http://{{ .address }}:{{ .port }}/", b.label, fields[0])
		if len(fields) > 1 {
			route += ` opts "` + strings.Join(fields[1:], " ") + `"`
		}
		lines = append(lines, fmt.Sprintf("{{ range tryService %q }}%s", b.label, route), "{{ end }}")
	}
	if len(lines) > 0 && len(b.listing) == 0 {
		s.remark(Step, b, n, "Fabio cannot read routes from Berth; add the comment below to a template with the destination routes in Fabio's task in this namespace, and start Fabio with -registry.backend file -registry.file.path /local/routes -registry.file.noroutehtmlpath /dev/null; Fabio restarts when the routes change")
		b.listing = lines
	}
}

// fabioPort is the port on which Fabio serves HTTP by default.
const fabioPort = 9999

// fabioRoute translates a tag without its prefix. It returns false if an option has no equivalent.
func fabioRoute(tag string) (route, bool) {
	fields := strings.Fields(tag)
	if len(fields) == 0 {
		return route{}, false
	}
	if port, err := strconv.ParseUint(strings.TrimPrefix(fields[0], ":"), 10, 16); err == nil {
		return route{port: int(port), security: plainTCP}, slices.Equal(fields[1:], []string{"proto=tcp"})
	}
	address, path, _ := strings.Cut(fields[0], "/")
	host, port, _ := strings.Cut(address, ":")
	r := route{port: fabioPort, host: host, path: "/" + path, priority: specificity(host, path), timeout: noTimeout}
	if port != "" {
		r.port, _ = strconv.Atoi(port) // a load balancer with port 0 is invalid
	}
	if r.port == 443 {
		r.security = ownCertificate
	}
	for _, option := range fields[1:] {
		if strip, ok := strings.CutPrefix(option, "strip="); ok && strings.TrimSuffix(strip, "/") == strings.TrimSuffix(r.path, "/") {
			r.newPath = "/"
		} else if option != "proto=http" {
			return r, false
		}
	}
	return r, true
}

// fabioBalancer records the routes of a service's urlprefix- tags.
func (s *nomadScope) fabioBalancer(b *block, n *node, tags []string) {
	for _, tag := range tags {
		r, ok := fabioRoute(tag)
		s.recordRoutes("Fabio", b, n, []route{r}, ok)
	}
}
