package kube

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

	"github.com/berthd/berth/internal/workload/convert/format"
	"github.com/berthd/berth/internal/workload/convert/translate"
	"github.com/berthd/berth/jobspec"
)

// MaxObjects is the number of Kubernetes objects in all input files.
const MaxObjects = 1024

// object is a Kubernetes object.
type object struct {
	root, metadata, spec  *translate.Node
	kind, name, namespace string
	// group is the API group, which is empty for the core group.
	group string
}

// read adds the objects of a file. The name of the first file is "".
func (c *kube) read(file string, src []byte) error {
	if len(src) > jobspec.MaxSource {
		return fmt.Errorf("the file is larger than %d MiB", jobspec.MaxSource>>20)
	}
	src, err := format.Normalize(src)
	if err != nil {
		return err
	}
	if json.Valid(src) { // YAML lacks some of JSON's escapes, such as surrogate pairs
		src = translate.JSONString.ReplaceAllFunc(src, func(quoted []byte) []byte {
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
			return translate.YAMLError(err, src)
		}
		for _, root := range doc.Content {
			if err := c.size.Measure(root, 0); err != nil {
				return err
			}
			for _, item := range translate.YAMLItems(root) {
				if err := c.addObject(file, item); err != nil {
					return translate.WithHelmCause(err, src)
				}
			}
		}
	}
}

// addObject adds an object, or the items of a list.
func (c *kube) addObject(file string, y *yaml.Node) error {
	holder := &translate.Node{File: file}
	if c.addYAML(holder, "", y.Line, y); len(holder.Children) == 0 {
		return nil // Helm prints empty documents
	}
	root := holder.Children[0]
	kind, version := root.Get("kind").Text(), root.Get("apiVersion").Text()
	switch {
	case root.Peek("Pulled") != nil && kind == "": // Helm prints it for a chart in a registry
		return nil
	case kind == "" || version == "":
		return fmt.Errorf("line %d: the document has no apiVersion or no kind", y.Line)
	case kind == "Kustomization":
		return fmt.Errorf("line %d: the document is a kustomization; convert the output of kubectl kustomize instead", y.Line)
	case strings.HasSuffix(kind, "List") && translate.YAMLFields(y)["items"][1] != nil:
		for _, item := range translate.YAMLItems(translate.YAMLFields(y)["items"][1]) {
			if err := c.addObject(file, item); err != nil {
				return err
			}
		}
		return nil
	}
	o := &object{root: root, metadata: root.Block("metadata"), spec: root.Block("spec"), kind: kind}
	o.name = cmp.Or(o.metadata.Get("name").Text(), strings.TrimRight(o.metadata.Get("generateName").Text(), "-"))
	o.namespace = translate.DNSLabel(cmp.Or(o.metadata.Get("namespace").Text(), c.Opts.Namespace, "default"))
	if group, _, ok := strings.Cut(version, "/"); ok {
		o.group = group
	}
	switch {
	case o.name == "":
		return fmt.Errorf("line %d: the %.63s has no metadata.name", y.Line, translate.Printable(kind))
	case len(o.name)+len(kind) > 2*253:
		return fmt.Errorf("line %d: the object's name or kind is longer than 253 characters", y.Line)
	case len(c.objects) == MaxObjects:
		return fmt.Errorf("line %d: more than %d objects; convert them in several parts", y.Line, MaxObjects)
	}
	root.Name = kind + "/" + o.name
	setPaths(root, root.Name)
	if i := slices.IndexFunc(c.objects, func(old *object) bool { return old.root.Name == root.Name && old.namespace == o.namespace }); i >= 0 {
		c.Omit(translate.Info, c.File, c.objects[i].root, "a later object with the same name replaces it")
		c.objects = slices.Delete(c.objects, i, i+1)
	}
	c.objects = append(c.objects, o)
	return nil
}

// addYAML appends a value to n, unless it is null. All scalars become strings.
func (c *kube) addYAML(n *translate.Node, name string, line int, y *yaml.Node) {
	switch y.Kind {
	case yaml.AliasNode:
		c.addYAML(n, name, line, y.Alias)
	case yaml.ScalarNode:
		if y.ShortTag() == "!!null" {
			return
		}
		child := &translate.Node{Name: name, Line: line, File: n.File, Kind: translate.ScalarNode, Scalar: cty.StringVal(strings.ReplaceAll(y.Value, "\ufdd0", "\ufffd"))}
		if n.Children = append(n.Children, child); child.Text() != y.Value {
			c.exact[child] = y.Value
		}
	case yaml.SequenceNode:
		child := &translate.Node{Name: name, Line: line, File: n.File, Kind: translate.ListNode}
		n.Children = append(n.Children, child)
		for _, item := range y.Content {
			c.addYAML(child, name, item.Line, item)
		}
	case yaml.MappingNode:
		child, fields := &translate.Node{Name: name, Line: line, File: n.File}, translate.YAMLFields(y)
		n.Children = append(n.Children, child)
		keys := translate.SortedKeys(fields)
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
func setPaths(n *translate.Node, path string) {
	const maxPath = 512
	n.Path = path[:min(len(path), maxPath)]
	for i, child := range n.Children {
		if n.Kind == translate.ListNode {
			setPaths(child, fmt.Sprintf("%s[%.63s]", n.Path, cmp.Or(child.Peek("name").Text(), strconv.Itoa(i))))
		} else {
			setPaths(child, fmt.Sprintf("%s.%.256s", n.Path, child.Name))
		}
	}
}

// fail records the first error in the input, which Kubernetes would reject too.
func (c *kube) fail(n *translate.Node, format string, args ...any) {
	if c.err == nil {
		place := slices.DeleteFunc([]string{n.File, "line " + strconv.Itoa(n.Line), n.Path}, func(s string) bool { return s == "" })
		c.err = errors.New(translate.Printable(strings.Join(place, ": ") + ": " + fmt.Sprintf(format, args...)))
	}
}

// spend accounts for output that references multiply, and reports whether it is within the limit.
func (c *kube) spend(n *translate.Node, size int) bool {
	const overhead = 32
	if c.work += size + overhead; c.work > jobspec.MaxWork {
		c.fail(n, "the objects expand to more than %d MiB; convert them in several parts", jobspec.MaxWork>>20)
	}
	return c.err == nil
}

// integer returns a non-negative integer, or fallback if n is absent. A leading 0 means octal, as in
// Kubernetes' YAML 1.1.
func (c *kube) integer(n *translate.Node, fallback int) int {
	if n == nil {
		return fallback
	}
	value, err := strconv.ParseUint(n.Text(), 0, 32)
	if x, _ := strconv.ParseFloat(n.Text(), 64); err != nil && x >= 1 && x < math.MaxInt32 && x == math.Trunc(x) {
		return int(x) // Helm prints large numbers as 1e+06
	}
	if err != nil {
		c.fail(n, "%.40q is not a non-negative integer", n.Text())
		return fallback
	}
	return int(value)
}

// isSet returns the value of a boolean, or false if n is absent.
func (c *kube) isSet(n *translate.Node) bool {
	switch strings.ToLower(n.Text()) {
	case "true", "yes", "y", "on":
		return true
	case "false", "no", "n", "off", "":
	default:
		c.fail(n, "%.40q is not true or false", n.Text())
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
func (c *kube) quantity(n *translate.Node) float64 {
	value, ok := parseQuantity(n.Text())
	if n != nil && !ok {
		c.fail(n, "%.40q is not a quantity such as 500m or 256Mi", n.Text())
		return 0
	}
	return value
}

// seconds formats a number of seconds as a duration.
func seconds(n int) string { return strconv.Itoa(n) + "s" }
