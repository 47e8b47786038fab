package convert

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/zclconf/go-cty/cty"
	"go.yaml.in/yaml/v4"

	"github.com/berthd/berth/jobspec"
)

// maxObjects is the number of Kubernetes objects in all input files.
const maxObjects = 1024

// object is a Kubernetes object.
type object struct {
	root, metadata, spec  *node
	kind, name, namespace string
	// group is the API group, which is empty for the core group.
	group string
}

var (
	helmAction = regexp.MustCompile(`\{\{-? *(\.Values|\.Release|\.Chart|include |template |toYaml )`)
	jsonString = regexp.MustCompile(`"([^"\\]|\\.)*"`)
)

// read adds the objects of a file. The name of the first file is "".
func (c *kube) read(file string, src []byte) error {
	if len(src) > jobspec.MaxSource {
		return fmt.Errorf("the file is larger than %d MiB", jobspec.MaxSource>>20)
	}
	if src = normalize(src); json.Valid(src) { // YAML lacks some of JSON's escapes, such as surrogate pairs
		src = jsonString.ReplaceAllFunc(src, func(quoted []byte) []byte {
			var text string
			_ = json.Unmarshal(quoted, &text) // it is valid
			return strconv.AppendQuoteToASCII(nil, text)
		})
	}
	for decoder := yaml.NewDecoder(bytes.NewReader(src)); ; {
		var doc yaml.Node
		if err := decoder.Decode(&doc); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return yamlError(err, src)
		}
		for _, root := range doc.Content {
			if err := c.limits.measure(root, 0); err != nil {
				return err
			}
			for _, item := range yamlItems(root) {
				if err := c.addObject(file, item); err != nil {
					return withHelmCause(err, src)
				}
			}
		}
	}
}

// yamlError adds the likely cause to a syntax error.
func yamlError(err error, src []byte) error {
	if at := tabIndent.FindIndex(src); at != nil {
		err = fmt.Errorf("%w; line %d is indented with a tab, but YAML allows only spaces", err, bytes.Count(src[:at[0]], []byte("\n"))+1)
	}
	return withHelmCause(withInvisibleCause(err, src), src)
}

func withHelmCause(err error, src []byte) error {
	if helmAction.Match(src) {
		return fmt.Errorf("%w; the file looks like a Helm template, so convert the output of helm template instead", err)
	}
	return err
}

// addObject adds an object, or the items of a list.
func (c *kube) addObject(file string, y *yaml.Node) error {
	holder := &node{file: file}
	if c.addYAML(holder, "", y.Line, y); len(holder.children) == 0 {
		return nil // Helm prints empty documents
	}
	root := holder.children[0]
	kind, version := root.get("kind").text(), root.get("apiVersion").text()
	switch {
	case root.peek("Pulled") != nil && kind == "": // Helm prints it for a chart in a registry
		return nil
	case kind == "" || version == "":
		return fmt.Errorf("line %d: the document has no apiVersion or no kind", y.Line)
	case kind == "Kustomization":
		return fmt.Errorf("line %d: the document is a kustomization; convert the output of kubectl kustomize instead", y.Line)
	case strings.HasSuffix(kind, "List") && yamlFields(y)["items"][1] != nil:
		for _, item := range yamlItems(yamlFields(y)["items"][1]) {
			if err := c.addObject(file, item); err != nil {
				return err
			}
		}
		return nil
	}
	o := &object{root: root, metadata: root.block("metadata"), spec: root.block("spec"), kind: kind}
	o.name = cmp.Or(o.metadata.get("name").text(), strings.TrimRight(o.metadata.get("generateName").text(), "-"))
	o.namespace = dnsLabel(cmp.Or(o.metadata.get("namespace").text(), c.opts.Namespace, "default"))
	if group, _, ok := strings.Cut(version, "/"); ok {
		o.group = group
	}
	switch {
	case o.name == "":
		return fmt.Errorf("line %d: the %.63s has no metadata.name", y.Line, printable(kind))
	case len(o.name)+len(kind) > 2*253:
		return fmt.Errorf("line %d: the object's name or kind is longer than 253 characters", y.Line)
	case len(c.objects) == maxObjects:
		return fmt.Errorf("line %d: more than %d objects; convert them in several parts", y.Line, maxObjects)
	}
	root.name = kind + "/" + o.name
	setPaths(root, root.name)
	if i := slices.IndexFunc(c.objects, func(old *object) bool { return old.root.name == root.name && old.namespace == o.namespace }); i >= 0 {
		c.omit(Info, c.file, c.objects[i].root, "a later object with the same name replaces it")
		c.objects = slices.Delete(c.objects, i, i+1)
	}
	c.objects = append(c.objects, o)
	return nil
}

// addYAML appends a value to n, unless it is null. All scalars become strings.
func (c *kube) addYAML(n *node, name string, line int, y *yaml.Node) {
	switch y.Kind {
	case yaml.AliasNode:
		c.addYAML(n, name, line, y.Alias)
	case yaml.ScalarNode:
		if y.ShortTag() == "!!null" {
			return
		}
		child := &node{name: name, line: line, file: n.file, kind: scalarNode, scalar: cty.StringVal(strings.ReplaceAll(y.Value, "\ufdd0", "\ufffd"))}
		if n.children = append(n.children, child); child.text() != y.Value {
			c.exact[child] = y.Value
		}
	case yaml.SequenceNode:
		child := &node{name: name, line: line, file: n.file, kind: listNode}
		n.children = append(n.children, child)
		for _, item := range y.Content {
			c.addYAML(child, name, item.Line, item)
		}
	case yaml.MappingNode:
		child, fields := &node{name: name, line: line, file: n.file}, yamlFields(y)
		n.children = append(n.children, child)
		keys := sortedKeys(fields)
		slices.SortStableFunc(keys, func(a, b string) int { return cmp.Compare(fields[a][0].Line, fields[b][0].Line) })
		for _, key := range keys {
			c.addYAML(child, key, fields[key][0].Line, fields[key][1])
		}
		if fields[""][0] != nil { // as in name: {{ .Values.name }}
			c.fail(child, "a key is empty or is not text; if the file is a Helm template, convert the output of helm template instead")
		}
	}
}

// setPaths names each setting after its object, as in Deployment/web.spec.containers[app].image.
func setPaths(n *node, path string) {
	const maxPath = 512
	n.path = path[:min(len(path), maxPath)]
	for i, child := range n.children {
		if n.kind == listNode {
			setPaths(child, fmt.Sprintf("%s[%.63s]", n.path, cmp.Or(child.peek("name").text(), strconv.Itoa(i))))
		} else {
			setPaths(child, fmt.Sprintf("%s.%.256s", n.path, child.name))
		}
	}
}

// fail records the first error in the input, which Kubernetes would reject too.
func (c *kube) fail(n *node, format string, args ...any) {
	if c.err == nil {
		place := slices.DeleteFunc([]string{n.file, "line " + strconv.Itoa(n.line), n.path}, func(s string) bool { return s == "" })
		c.err = errors.New(printable(strings.Join(place, ": ") + ": " + fmt.Sprintf(format, args...)))
	}
}

// spend accounts for output that references multiply, and reports whether it is within the limit.
func (c *kube) spend(n *node, size int) bool {
	const overhead = 32
	if c.work += size + overhead; c.work > jobspec.MaxWork {
		c.fail(n, "the objects expand to more than %d MiB; convert them in several parts", jobspec.MaxWork>>20)
	}
	return c.err == nil
}

// integer returns a non-negative integer, or fallback if n is absent. A leading 0 means octal, as in
// Kubernetes' YAML 1.1.
func (c *kube) integer(n *node, fallback int) int {
	if n == nil {
		return fallback
	}
	value, err := strconv.ParseUint(n.text(), 0, 32)
	if x, _ := strconv.ParseFloat(n.text(), 64); err != nil && x >= 1 && x < math.MaxInt32 && x == math.Trunc(x) {
		return int(x) // Helm prints large numbers as 1e+06
	}
	if err != nil {
		c.fail(n, "%.40q is not a non-negative integer", n.text())
		return fallback
	}
	return int(value)
}

// isSet returns the value of a boolean, or false if n is absent.
func (c *kube) isSet(n *node) bool {
	switch strings.ToLower(n.text()) {
	case "true", "yes", "y", "on":
		return true
	case "false", "no", "n", "off", "":
	default:
		c.fail(n, "%.40q is not true or false", n.text())
	}
	return false
}

var (
	quantityText  = regexp.MustCompile(`^(\+?[\d.]+(?:[eE][-+]?\d+)?)([numkMGTPE]|[KMGTPE]i)?$`)
	quantityUnits = map[string]float64{
		"": 1, "n": 1e-9, "u": 1e-6, "m": 1e-3, "k": 1e3, "M": 1e6, "G": 1e9, "T": 1e12, "P": 1e15, "E": 1e18,
		"Ki": 1 << 10, "Mi": 1 << 20, "Gi": 1 << 30, "Ti": 1 << 40, "Pi": 1 << 50, "Ei": 1 << 60,
	}
)

// parseQuantity parses a quantity such as 500m or 1.5Gi.
func parseQuantity(text string) (float64, bool) {
	m := quantityText.FindStringSubmatch(text)
	if m == nil {
		return 0, false
	}
	value, err := strconv.ParseFloat(m[1], 64)
	value *= quantityUnits[m[2]]
	return value, err == nil && value < math.MaxInt64
}

// quantity returns the value of a quantity, or 0 if n is absent.
func (c *kube) quantity(n *node) float64 {
	value, ok := parseQuantity(n.text())
	if n != nil && !ok {
		c.fail(n, "%.40q is not a quantity such as 500m or 256Mi", n.text())
		return 0
	}
	return value
}

// seconds formats a number of seconds as a duration.
func seconds(n int) string { return strconv.Itoa(n) + "s" }

func (b *block) setInt(name string, value int) { b.setExpr(name, strconv.Itoa(value)) }
