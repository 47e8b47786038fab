package convert

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/resource"
	"github.com/berthd/berth/jobspec"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Resources such as load balancers open ports or write to storage, so the converter declares only those
// that the input declares. It prints the others as comments after the job, and a note has the command
// that applies them.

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

// documentKinds returns the kinds, other than jobs, that the output can declare.
func documentKinds() []jobspec.DocumentKind {
	kinds := []jobspec.DocumentKind{
		{Name: "namespace", Spec: &berthv1.NamespaceManifest{}},
		{Name: "var", Spec: &berthv1.VariableManifest{}, Namespaced: true},
		{Name: "volume", Spec: &berthv1.VolumeManifest{}, Namespaced: true},
	}
	for _, kind := range resource.Kinds() {
		kinds = append(kinds, jobspec.DocumentKind{Name: kind.About().Name, Spec: kind.New(), Namespaced: kind.About().Scope == resource.Namespaced})
	}
	return kinds
}

// checkDocuments validates declarations as berth apply does, and returns the jobs among them.
func checkDocuments(text []byte) (jobs []*berthv1.Job, err error) {
	docs, err := jobspec.ParseDocuments([]jobspec.File{{Name: "output", Data: text}}, jobspec.Options{Format: jobspec.HCL}, documentKinds())
	if err != nil {
		return nil, err
	}
	for _, doc := range docs {
		if job, ok := doc.Spec.(*berthv1.Job); ok {
			jobs = append(jobs, job)
		} else if kind := resource.Lookup(doc.Kind); kind != nil {
			jobspec.ApplyDefaults(doc.Spec)
			if _, err = kind.Check(doc.Spec); err == nil {
				err = kind.About().CheckName(doc.Name)
			}
			if err != nil {
				return nil, fmt.Errorf("%s: %s %q: %w", doc.Place(""), doc.Kind, doc.Name, err)
			}
		}
	}
	return jobs, nil
}

// checkResources is checkDocuments for declarations without jobs.
func checkResources(text []byte) error {
	_, err := checkDocuments(text)
	return err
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
