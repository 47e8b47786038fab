package convert

import (
	"fmt"
	"strings"
)

// fabioRoutes prints a service's urlprefix- tags as a template of Fabio's route commands. It prints
// nothing if a tag has an option that changes the command's form, or a value that needs quoting.
func (s *nomadScope) fabioRoutes(b *block, n *node) {
	var lines []string
	for _, item := range n.all(scalarNode, "tags") {
		tag, ok := strings.CutPrefix(s.jobNames().Replace(s.withKnownValues(item.text())), "urlprefix-")
		if !ok {
			continue
		}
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
