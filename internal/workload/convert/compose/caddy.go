package compose

import (
	"cmp"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/berthd/berth/internal/workload/convert/translate"
)

var (
	// caddyLabel matches the labels of caddy-docker-proxy.
	caddyLabel = regexp.MustCompile(`^caddy(_\d+)?(\.[^.]+){0,8}$`)
	// caddyKey matches a directive in a label, with its position and a suffix that makes it unique.
	caddyKey       = regexp.MustCompile(`(?s)^(?:(\d+)_)?(.*?)(?:_\d+)?$`)
	caddyUpstreams = regexp.MustCompile(`\{\{\s*upstreams(?:\s+(https?|h2c))?(?:\s+(\d+))?\s*\}\}`)
)

// caddyDirective is a line of a Caddyfile, with its block.
type caddyDirective struct {
	args     string
	children map[string]*caddyDirective
}

// lines returns the directives in d's block.
func (d *caddyDirective) lines(indent string) (lines []string) {
	position := func(key string) int {
		if i, err := strconv.Atoi(caddyKey.FindStringSubmatch(key)[1]); err == nil {
			return i
		}
		return math.MaxInt
	}
	keys := translate.SortedKeys(d.children)
	slices.SortStableFunc(keys, func(a, b string) int { return cmp.Compare(position(a), position(b)) })
	for _, key := range keys {
		child, name := d.children[key], caddyKey.FindStringSubmatch(key)[2]
		if indent == "" { // the value of "caddy" is the site's address
			name = ""
		}
		line := strings.TrimSpace(name + " " + child.args)
		if len(child.children) == 0 {
			lines = append(lines, indent+line)
			continue
		}
		lines = append(lines, indent+strings.TrimSpace(line+" {"))
		lines = append(append(lines, child.lines(indent+"  ")...), indent+"}")
	}
	return lines
}

// caddySites prints a service's Caddy labels as a Caddyfile. It leaves them all unused if one has a
// template other than upstreams, because a site without one of its directives could be less protected.
func (c *compose) caddySites(task *translate.Block, n *translate.Node) {
	root := &caddyDirective{}
	labels := slices.Concat(n.Peek("labels").Items(), n.Peek("deploy").Peek("labels").Items())
	labels = slices.DeleteFunc(labels, func(label *translate.Node) bool { return !strings.HasPrefix(label.Name, "caddy") })
	for _, label := range labels {
		args := caddyUpstreams.ReplaceAllStringFunc(label.Text(), func(call string) string {
			m := caddyUpstreams.FindStringSubmatch(call)
			return strings.TrimSuffix(strings.TrimPrefix(m[1]+"://"+c.serviceHost(n)+":"+m[2], "://"), ":")
		})
		if !caddyLabel.MatchString(label.Name) || strings.Contains(args, "{{") || translate.Printable(args) != args {
			return
		}
		d := root
		for key := range strings.SplitSeq(label.Name, ".") {
			if d.children == nil {
				d.children = map[string]*caddyDirective{}
			}
			d.children[key] = cmp.Or(d.children[key], &caddyDirective{})
			d = d.children[key]
		}
		d.args = args
	}
	if len(labels) == 0 {
		return
	}
	for _, label := range labels {
		label.Used = true
	}
	c.Remark(translate.Step, task, labels[0], "Caddy cannot read labels from Berth; add the comment below to its Caddyfile, with one block per address, and run Caddy on Berth on the same node, with caddy run")
	for _, line := range root.lines("") {
		task.Listing = append(task.Listing, translate.Printable(line))
	}
}

// serviceHost returns the name by which other jobs reach a service.
func (c *compose) serviceHost(n *translate.Node) string {
	return strings.ReplaceAll(c.groups[n.Name].owner.Name, ".", "-") + "." + c.name + "." + c.namespace + ".berth"
}
