package convert

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/resource"
	"github.com/berthd/berth/jobspec"
)

// Resources such as load balancers open ports or write to storage, so the converter never declares
// them. It prints them as comments after the job, and a note gives the command that applies them.

// Tags of the comments that are applied together.
const (
	balancerTag = "lb"
	issuerTag   = "acme"
	poolTag     = "pool"
	meshTag     = "mesh"
)

// applyCommand returns the command that applies the resources with a tag.
func applyCommand(tag string) string {
	return fmt.Sprintf("sed -n 's/^#%s| //p' SPEC > %[1]s.hcl && berth apply -f %[1]s.hcl", tag)
}

// checkResources validates declarations as berth apply does.
func checkResources(text []byte) error {
	var kinds []jobspec.DocumentKind
	for _, kind := range resource.Kinds() {
		kinds = append(kinds, jobspec.DocumentKind{Name: kind.About().Name, Spec: kind.New(), Namespaced: kind.About().Scope == resource.Namespaced})
	}
	docs, err := jobspec.ParseDocuments([]jobspec.File{{Name: "resources.hcl", Data: text}}, jobspec.Options{}, kinds)
	if err != nil {
		return err
	}
	for _, doc := range docs {
		if problems := jobspec.ValidateMessage(doc.Spec, doc.Kind); len(problems) > 0 {
			return problems[0]
		}
		kind := resource.Lookup(doc.Kind)
		jobspec.ApplyDefaults(doc.Spec)
		if _, err := kind.Check(doc.Spec); err != nil {
			return err
		}
		if err := kind.About().CheckName(doc.Name); err != nil {
			return err
		}
	}
	return nil
}

// suggest prints resources after the job. It prints nothing and returns false if they are invalid.
func (c *converter) suggest(tag string, blocks ...*block) bool {
	text := (&block{children: blocks}).format()
	if strings.Contains(string(text), "${") || checkResources(text) != nil {
		return false
	}
	var comment strings.Builder
	for line := range strings.Lines(string(text)) {
		if line = printable(strings.TrimSuffix(line, "\n")); line != "" {
			fmt.Fprintf(&comment, "#%s| %s\n", tag, line)
		}
	}
	if !slices.Contains(c.suggested, comment.String()) {
		c.suggested = append(c.suggested, comment.String())
	}
	return true
}

// namespaced returns a resource's block.
func namespaced(kind, name, namespace string) *block {
	b := &block{kind: kind, label: name}
	if namespace != "default" {
		b.setText("namespace", namespace)
	}
	return b
}

// list prints blocks as a comment in b, for the user to add to a job.
func (b *block) list(other *block) {
	for line := range strings.Lines(string(other.format())) {
		b.listing = append(b.listing, printable(strings.TrimSuffix(line, "\n")))
	}
}

// flatText returns the settings below n as lines of NAME=VALUE.
func (n *node) flatText() string {
	var text strings.Builder
	var visit func(n *node)
	visit = func(n *node) {
		if n != nil && n.kind == scalarNode {
			text.WriteString(n.name + "=" + n.text() + "\n")
		}
		for _, child := range n.items() {
			visit(child)
		}
	}
	visit(n)
	return text.String()
}

// submatch returns the first group of the first match in text, or "".
func submatch(pattern *regexp.Regexp, text string) string {
	if m := pattern.FindStringSubmatch(text); m != nil {
		return m[1]
	}
	return ""
}

var (
	acmeEmail     = regexp.MustCompile(`(?i)(?:acme[._]|letsencrypt_|default_|caddy\.|\s)email["']? *[=:] *["']?([\w.+-]+@[\w.-]+)`)
	acmeDirectory = regexp.MustCompile(`(?im)^[^#\n]*(?:caserver|acme_ca(?:_uri)?)["']? *[=:] *["']?(https://[\w./:-]+)`)
)

// suggestIssuer prints an ACME issuer with the account and the CA that occur in a proxy's settings.
func (c *converter) suggestIssuer(settings string) bool {
	if slices.ContainsFunc(c.suggested, func(text string) bool { return strings.HasPrefix(text, "#"+issuerTag+"|") }) {
		return true
	}
	b := &block{kind: "acme_issuer", label: "default"}
	b.setText("directory", cmp.Or(submatch(acmeDirectory, settings), "https://acme-v02.api.letsencrypt.org/directory"))
	b.setText("email", submatch(acmeEmail, settings))
	return c.suggest(issuerTag, b)
}
