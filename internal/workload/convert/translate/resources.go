package translate

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/jobspec"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Tags of the comments that are applied together.
const (
	BalancerTag = "lb"
	IssuerTag   = "acme"
	PoolTag     = "pool"
	MeshTag     = "mesh"
)

// ApplyCommand returns the command that applies the resources with a tag.
func ApplyCommand(tag string) string {
	return fmt.Sprintf("sed -n 's/^#%s| //p' SPEC > %[1]s.hcl && berth apply -f %[1]s.hcl", tag)
}

// DocumentKinds returns the kinds, other than jobs, that the output can declare.
func DocumentKinds() []jobspec.DocumentKind {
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

// CheckResources is checkDocuments for declarations without jobs.
func CheckResources(text []byte) error {
	_, err := CheckDocuments(text)
	return err
}

// Suggest prints resources after the job. It prints nothing and returns false if they are invalid.
func (c *Converter) Suggest(tag string, blocks ...*Block) bool {
	text := (&Block{Children: blocks}).Format()
	if strings.Contains(string(text), "${") || CheckResources(text) != nil {
		return false
	}
	var comment strings.Builder
	for line := range strings.Lines(string(text)) {
		if line = Printable(strings.TrimSuffix(line, "\n")); line != "" {
			fmt.Fprintf(&comment, "#%s| %s\n", tag, line)
		}
	}
	if !slices.Contains(c.Suggested, comment.String()) {
		c.Suggested = append(c.Suggested, comment.String())
	}
	return true
}

// Namespaced returns a resource's block.
func Namespaced(kind, name, namespace string) *Block {
	b := &Block{Kind: kind, Label: name}
	if namespace != "default" {
		b.SetText("namespace", namespace)
	}
	return b
}

// list prints blocks as a comment in b, for the user to add to a job.
func (b *Block) list(other *Block) {
	for line := range strings.Lines(string(other.Format())) {
		b.Listing = append(b.Listing, Printable(strings.TrimSuffix(line, "\n")))
	}
}

// FlatText returns the settings below n as lines of NAME=VALUE.
func (n *Node) FlatText() string {
	var text strings.Builder
	var visit func(n *Node)
	visit = func(n *Node) {
		if n != nil && n.Kind == ScalarNode {
			text.WriteString(n.Name + "=" + n.Text() + "\n")
		}
		for _, child := range n.Items() {
			visit(child)
		}
	}
	visit(n)
	return text.String()
}

// Submatch returns the first group of the first match in text, or "".
func Submatch(pattern *regexp.Regexp, text string) string {
	if m := pattern.FindStringSubmatch(text); m != nil {
		return m[1]
	}
	return ""
}

var (
	acmeEmail     = regexp.MustCompile(`(?i)(?:acme[._]|letsencrypt_|default_|caddy\.|\s)email["']? *[=:] *["']?([\w.+-]+@[\w.-]+)`)
	acmeDirectory = regexp.MustCompile(`(?im)^[^#\n]*(?:caserver|acme_ca(?:_uri)?)["']? *[=:] *["']?(https://[\w./:-]+)`)
)

// SuggestIssuer prints an ACME issuer with the account and the CA that occur in a proxy's settings.
func (c *Converter) SuggestIssuer(settings string) bool {
	if slices.ContainsFunc(c.Suggested, func(text string) bool { return strings.HasPrefix(text, "#"+IssuerTag+"|") }) {
		return true
	}
	b := &Block{Kind: "acme_issuer", Label: "default"}
	b.SetText("directory", cmp.Or(Submatch(acmeDirectory, settings), "https://acme-v02.api.letsencrypt.org/directory"))
	b.SetText("email", Submatch(acmeEmail, settings))
	return c.Suggest(IssuerTag, b)
}
