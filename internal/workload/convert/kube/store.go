package kube

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/distribution/reference"
	"github.com/zclconf/go-cty/cty"

	"github.com/berthd/berth/internal/workload/convert/translate"
)

// VariableBytes leaves some of a variable's 60 KiB for its encoding.
const VariableBytes = 56 << 10

// store is a ConfigMap or a Secret.
type store struct {
	// path is the name of its first variable.
	path   string
	secret bool
	// declared is set if the object is in the input. Otherwise its keys are unknown.
	declared bool
	keys     []string
	values   map[string]string
	// terms holds a template expression for each value.
	terms map[string]string
	// current is the variable that is being filled, size its size, and parts the number of variables.
	current     *translate.Block
	size, parts int
	// derived holds the variables that were declared for a certificate or a registry.
	derived map[string]bool
}

// storeOf returns a ConfigMap or Secret, which need not be in the input.
func (c *kubeNamespace) storeOf(kind, name string) *store {
	key := kind + "/" + name
	if c.stores[key] == nil {
		c.stores[key] = &store{
			path: strings.ToLower(kind) + "/" + translate.VolumeName(name), secret: kind == "Secret",
			values: map[string]string{}, terms: map[string]string{}, derived: map[string]bool{},
		}
	}
	return c.stores[key]
}

func (c *kubeNamespace) declareStore(o *object) {
	s := c.storeOf(o.kind, o.name)
	s.declared = true
	notes := &translate.Block{}
	o.root.Get("type") // only the API server checks it
	for _, field := range []string{"data", "binaryData", "stringData"} {
		for _, n := range o.root.Entries(field) {
			value := cmp.Or(c.exact[n], n.Text())
			if field == "binaryData" || field == "data" && s.secret {
				data, err := base64.StdEncoding.DecodeString(value)
				if value = string(data); err != nil {
					c.fail(n, "the value is not base64; use stringData for plain text")
				}
			}
			if _, ok := s.values[n.Name]; !ok {
				s.keys = append(s.keys, n.Name)
			}
			if s.values[n.Name] = value; isText(value) {
				s.values[n.Name] = c.rewriteNames(notes, n, value)
			}
		}
	}
	if s.secret && len(s.keys) > 0 {
		c.Once(translate.Step, notes, o.root, "the output contains the values of secrets; keep it out of version control")
	}
	first := len(c.File.Children)
	for _, key := range s.keys {
		c.addItem(s, key)
	}
	b := c.File
	if len(s.keys) > 0 {
		b = c.File.Children[first]
	} else {
		c.Remark(translate.Info, b, o.root, "the object has no data, so no variable is declared")
	}
	b.Comments = append(b.Comments, notes.Comments...)
	c.finish(b, o)
}

// isText reports whether HCL keeps a value unchanged.
func isText(value string) bool {
	return utf8.ValidString(value) && !strings.ContainsAny(value, "\x00\ufdd0") && cty.NormalizeString(value) == value
}

// addItem declares a value. Values that exceed one variable continue in PATH/2, PATH/3 and so on.
func (c *kubeNamespace) addItem(s *store, key string) {
	rest, binary := s.values[key], !isText(s.values[key])
	if binary {
		rest = base64.StdEncoding.EncodeToString([]byte(rest))
	}
	var terms []string
	for done := false; !done; done = rest == "" {
		if s.current == nil || s.size > 0 && s.size+len(key)+len(rest) > VariableBytes {
			s.parts, s.size = s.parts+1, 0
			s.current = c.declare("var", s.path)
			if s.parts > 1 {
				s.current.Label += "/" + strconv.Itoa(s.parts)
			}
		}
		end := min(len(rest), VariableBytes)
		for end < len(rest) && !utf8.RuneStart(rest[end]) {
			end--
		}
		s.current.Section("items").SetExpr(key, translate.StringExpr(rest[:end]))
		terms = append(terms, fmt.Sprintf("(index (var %q) %q)", s.current.Label, key))
		s.size, rest = s.size+len(key)+end+8, rest[end:]
	}
	if s.terms[key] = terms[0]; len(terms) > 1 {
		s.terms[key] = "(print " + strings.Join(terms, " ") + ")"
	}
	if binary {
		s.terms[key] = "(base64Decode " + s.terms[key] + ")"
	}
}

// term returns the template expression for a key. It is empty for an optional key that is missing
// from a declared object.
func (c *kubeNamespace) term(b *translate.Block, n *translate.Node, s *store, key string, optional bool) string {
	switch {
	case s.terms[key] != "":
		return s.terms[key]
	case optional && s.declared:
		return ""
	case optional:
		return fmt.Sprintf("(index (tryVar %q) %q)", s.path, key)
	case s.declared:
		c.Once(translate.Step, b, n, "the input has no value for %q; add it to the items of the variable %s", key, s.path)
	default:
		c.Once(translate.Step, b, n, "the input does not declare the value, so store it: berth var put -namespace %s %s %s=VALUE; one command must set all of the variable's items", c.name, s.path, key)
	}
	return fmt.Sprintf("(index (var %q) %q)", s.path, key)
}

// certificate declares a TLS Secret in the form that load balancers read, and returns the variable's name.
func (c *kubeNamespace) certificate(name string) (path string, ok bool) {
	s, path := c.storeOf("Secret", name), "tls/"+translate.VolumeName(name)
	cert, key := s.values["tls.crt"], s.values["tls.key"]
	if cert == "" || key == "" || !isText(cert+key) {
		return path, false
	}
	if !s.derived[path] {
		s.derived[path] = true
		items := c.declare("var", path).Section("items")
		items.SetText("cert", cert)
		items.SetText("key", key)
	}
	return path, true
}

// registryLogin sets the credentials for an image from the first pull secret that has its registry.
func (c *kubeNamespace) registryLogin(config, job *translate.Block, image string, secrets []*translate.Node) {
	named, err := reference.ParseDockerRef(image)
	if err != nil {
		return // validation reports it
	}
	for _, n := range secrets {
		name := n.Get("name").Text()
		s, path := c.storeOf("Secret", name), "registry/"+translate.VolumeName(name)+"/"+translate.ValidName(reference.Domain(named), 40)
		if !c.spend(n, len(s.values[".dockerconfigjson"])) {
			return
		}
		user, password := dockerLogin(s.values[".dockerconfigjson"], reference.Domain(named))
		if user == "" {
			if !s.declared {
				c.Once(translate.Step, job, n, "the input does not declare the pull secret %s; run docker login on the nodes, or set auth_variable", name)
			}
			continue
		}
		if !s.derived[path] {
			s.derived[path] = true
			items := c.declare("var", path).Section("items")
			items.SetText("username", user)
			items.SetText("password", password)
		}
		config.SetText("auth_variable", path)
		return
	}
}

// dockerLogin returns the credentials for a registry from Docker's config.json.
func dockerLogin(text, registry string) (user, password string) {
	var config struct {
		Auths map[string]struct{ Username, Password, Auth string }
	}
	if json.Unmarshal([]byte(text), &config) != nil {
		return "", ""
	}
	for _, server := range translate.SortedKeys(config.Auths) {
		host, _, _ := strings.Cut(strings.TrimPrefix(strings.TrimPrefix(server, "https://"), "http://"), "/")
		if host != registry && (registry != "docker.io" || host != "index.docker.io") {
			continue
		}
		login := config.Auths[server]
		if pair, err := base64.StdEncoding.DecodeString(login.Auth); err == nil && login.Username == "" {
			login.Username, login.Password, _ = strings.Cut(string(pair), ":")
		}
		if isText(login.Username + login.Password) {
			return login.Username, login.Password
		}
	}
	return "", ""
}
