package nomad

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/berthd/berth/internal/workload/convert/translate"
)

// fabioIgnores returns why Fabio has no routes for a service whatever its tags, or "".
func (s *nomadScope) fabioIgnores(n *translate.Node) string {
	switch provider := n.Peek("provider"); {
	case provider.Text() != "" && s.str(provider) != "consul":
		return "reads only Consul's services"
	case n.Peek("check") == nil:
		return "ignores a service without a check"
	}
	return ""
}

// fabioTags returns the urlprefix- tags that Fabio serves, without their prefix.
func (s *nomadScope) fabioTags(b *translate.Block, n *translate.Node) (tags []string) {
	for _, text := range n.Texts("tags") {
		if tag, ok := strings.CutPrefix(s.jobNames().Replace(s.withKnownValues(text)), "urlprefix-"); ok {
			tags = append(tags, tag)
		}
	}
	if reason := s.fabioIgnores(n); reason != "" && len(tags) > 0 {
		s.Remark(translate.Info, b, n, "the urlprefix- tags get no route, because Fabio %s; to expose the service, add a route to a load balancer", reason)
		return nil
	}
	return tags
}

// fabioRoutes prints a service's urlprefix- tags as a template of Fabio's route commands. It prints
// nothing if a tag has an option that changes the command's form, or a value that needs quoting.
func (s *nomadScope) fabioRoutes(b *translate.Block, n *translate.Node, tags []string) {
	var lines []string
	for _, tag := range tags {
		fields := strings.Fields(tag)
		if len(fields) == 0 || translate.Printable(tag) != tag || strings.ContainsAny(tag, `"${`) || strings.Contains(tag, "proto=") || strings.Contains(tag, "redirect=") || strings.Contains(tag, "weight=") {
			return
		}
		route := fmt.Sprintf("route add %s %s http://{{ .address }}:{{ .port }}/", b.Label, fields[0])
		if len(fields) > 1 {
			route += ` opts "` + strings.Join(fields[1:], " ") + `"`
		}
		lines = append(lines, fmt.Sprintf("{{ range tryService %q }}%s", b.Label, route), "{{ end }}")
	}
	if len(lines) > 0 && len(b.Listing) == 0 {
		s.Remark(translate.Step, b, n, "Fabio cannot read routes from Berth; add the comment below to a template with the destination routes in Fabio's task in this namespace, and start Fabio with -registry.backend file -registry.file.path /local/routes -registry.file.noroutehtmlpath /dev/null; Fabio restarts when the routes change")
		b.Listing = lines
	}
}

// fabioPort is the port on which Fabio serves HTTP by default.
const fabioPort = 9999

// fabioRoute translates a tag without its prefix. It returns false if an option has no equivalent.
func fabioRoute(tag string) (translate.Route, bool) {
	fields := strings.Fields(tag)
	if len(fields) == 0 {
		return translate.Route{}, false
	}
	if port, err := strconv.ParseUint(strings.TrimPrefix(fields[0], ":"), 10, 16); err == nil {
		return translate.Route{Port: int(port), Security: translate.PlainTCP}, slices.Equal(fields[1:], []string{"proto=tcp"})
	}
	address, path, _ := strings.Cut(fields[0], "/")
	host, port, _ := strings.Cut(address, ":")
	r := translate.Route{Port: fabioPort, Host: host, Path: "/" + path, Priority: translate.Specificity(host, path), Timeout: translate.NoTimeout}
	if port != "" {
		r.Port, _ = strconv.Atoi(port) // a load balancer with port 0 is invalid
	}
	if r.Port == 443 {
		r.Security = translate.OwnCertificate
	}
	for _, option := range fields[1:] {
		if strip, ok := strings.CutPrefix(option, "strip="); ok && strings.TrimSuffix(strip, "/") == strings.TrimSuffix(r.Path, "/") {
			r.NewPath = "/"
		} else if option != "proto=http" {
			return r, false
		}
	}
	return r, true
}

// fabioBalancer records the routes of a service's urlprefix- tags.
func (s *nomadScope) fabioBalancer(b *translate.Block, n *translate.Node, tags []string) {
	for _, tag := range tags {
		r, ok := fabioRoute(tag)
		s.recordRoutes("Fabio", b, n, []translate.Route{r}, ok)
	}
}
