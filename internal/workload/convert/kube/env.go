package kube

import (
	"cmp"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/berthd/berth/internal/workload/convert/translate"
)

// kubeValue is a text whose parts may be known only on the node.
type kubeValue []valuePart

// valuePart is literal text, or a reference.
type valuePart struct {
	text string
	// reference is the name in ${...}. It is empty if only a template can read the value.
	reference string
	// term is the same reference in a template.
	term string
}

func textValue(text string) kubeValue { return kubeValue{{text: text}} }

// runtimeValue returns a reference to a BERTH_ variable or a field of the node.
func runtimeValue(name string) kubeValue {
	if strings.HasPrefix(name, "node.") {
		return kubeValue{{reference: name, term: "$." + name}}
	}
	return kubeValue{{reference: name, term: fmt.Sprintf("(env %q)", name)}}
}

func (v kubeValue) needsTemplate() bool {
	return slices.ContainsFunc(v, func(p valuePart) bool { return p.term != "" && p.reference == "" })
}

// String returns the value as it is written in env or config.
func (v kubeValue) String() string {
	var out, text strings.Builder
	for _, p := range v {
		if text.WriteString(p.text); p.reference != "" {
			out.WriteString(translate.Literal(text.String()) + "${" + p.reference + "}")
			text.Reset()
		}
	}
	return out.String() + translate.Literal(text.String())
}

// term returns the value as a template expression.
func (v kubeValue) term() string {
	var terms []string
	for _, p := range v {
		if p.term != "" || p.text != "" {
			terms = append(terms, cmp.Or(p.term, strconv.Quote(p.text)))
		}
	}
	if len(terms) == 1 {
		return terms[0]
	}
	return "(print " + strings.Join(terms, " ") + ")"
}

// environment holds a container's variables in the order of their definition.
type environment struct {
	names  []string
	values map[string]kubeValue
	// at holds the setting that defines each variable.
	at map[string]*translate.Node
	// optional holds the variables that are unset if their value is empty.
	optional map[string]bool
	// imports holds the envFrom sources whose keys are unknown.
	imports []envImport
}

type envImport struct{ call, prefix string }

func (e *environment) set(n *translate.Node, name string, value kubeValue) {
	if e.at[name] == nil {
		e.names = append(e.names, name)
	}
	e.values[name], e.at[name], e.optional[name] = value, n, false
}

var envReference = regexp.MustCompile(`\$\$|\$\([^)]*\)`)

// expand resolves $(NAME) and $$ as the kubelet does. resolve returns the value of a variable.
func (c *kubeNamespace) expand(b *translate.Block, n *translate.Node, resolve func(name string) kubeValue) (v kubeValue) {
	text, start := c.rewriteNames(b, n, n.Text()), 0
	for _, m := range envReference.FindAllStringIndex(text, -1) {
		value := textValue("$")
		if match := text[m[0]:m[1]]; match != "$$" {
			if value = resolve(match[2 : len(match)-1]); value == nil {
				continue
			}
		}
		if !c.spend(n, len(value.term())+8*len(value)) {
			return nil
		}
		v, start = append(append(v, textValue(text[start:m[0]])...), value...), m[1]
	}
	return append(v, textValue(text[start:])...)
}

// inConfig returns a variable's value for use in a task's config, or nil if it is not defined.
func (e *environment) inConfig(name string) kubeValue {
	if e.values[name].needsTemplate() || e.at[name] == nil && len(e.imports) > 0 && envFileName.MatchString(name) && name == strings.ToUpper(name) {
		return kubeValue{{reference: "env." + name}}
	}
	return e.values[name]
}

func (c *kubeNamespace) environment(w *workload, task *translate.Block, container *translate.Node) *environment {
	e := &environment{values: map[string]kubeValue{}, at: map[string]*translate.Node{}, optional: map[string]bool{}}
	if mode := w.batch.Get("completionMode"); mode.Text() == "Indexed" {
		e.set(mode, "JOB_COMPLETION_INDEX", runtimeValue("BERTH_ALLOC_INDEX"))
	}
	for _, n := range container.Blocks("envFrom") {
		c.envFrom(e, task, n)
	}
	for _, n := range container.Blocks("env") {
		name, from := n.Get("name").Text(), n.Block("valueFrom")
		switch ref := cmp.Or(from.Block("secretKeyRef"), from.Block("configMapKeyRef")); {
		case ref != nil:
			s := c.storeOf(map[bool]string{true: "Secret", false: "ConfigMap"}[ref.Name == "secretKeyRef"], ref.Get("name").Text())
			optional := c.isSet(ref.Get("optional"))
			if term := c.term(task, ref, s, ref.Get("key").Text(), optional); term != "" {
				e.set(n, name, kubeValue{{term: term}})
				e.optional[name] = optional && !s.declared
			}
		case len(from.Items()) > 0:
			if value := c.downward(w, task, container, from); value != nil {
				e.set(n, name, value)
			}
		case n.Get("value") != nil:
			e.set(n, name, c.expand(task, n.Get("value"), func(name string) kubeValue { return e.values[name] }))
		default:
			e.set(n, name, textValue(""))
		}
	}
	return e
}

func (c *kubeNamespace) envFrom(e *environment, task *translate.Block, n *translate.Node) {
	ref, prefix := cmp.Or(n.Block("secretRef"), n.Block("configMapRef")), n.Get("prefix").Text()
	if ref == nil {
		return
	}
	s := c.storeOf(map[bool]string{true: "Secret", false: "ConfigMap"}[ref.Name == "secretRef"], ref.Get("name").Text())
	switch optional := c.isSet(ref.Get("optional")); {
	case s.declared:
		for _, key := range s.keys {
			if c.spend(n, len(prefix)+len(s.terms[key])) {
				e.set(n, prefix+key, kubeValue{{term: s.terms[key]}})
			}
		}
	case optional:
		e.imports = append(e.imports, envImport{fmt.Sprintf("tryVar %q", s.path), prefix})
	default:
		e.imports = append(e.imports, envImport{fmt.Sprintf("var %q", s.path), prefix})
		c.Once(translate.Step, task, ref, "the input does not declare the object, so store its items: berth var put -namespace %s %s KEY=VALUE...", c.name, s.path)
	}
}

// envFileName matches the names that a template can set.
var envFileName = regexp.MustCompile(`^[A-Za-z_][\w.-]*$`)

// writeEnvironment writes the variables to env, and those that come from variables to a template.
func (c *kubeNamespace) writeEnvironment(task *translate.Block, container *translate.Node, e *environment) {
	var lines strings.Builder
	own := []string{`""`} // env overrides envFrom, but a template overrides the task's env
	for _, name := range e.names {
		own = append(own, strconv.Quote(name))
	}
	for _, i := range e.imports {
		if c.spend(container, len(strings.Join(own, " "))) {
			fmt.Fprintf(&lines, "{{ range $key, $value := %s }}{{ $name := print %q $key }}{{ if not (eq $name %s) }}{{ $name }}={{ quote $value }}{{ end }}\n{{ end }}\n",
				i.call, i.prefix, strings.Join(own, " "))
		}
	}
	for _, name := range e.names {
		switch value := e.values[name]; {
		case name == "":
			c.fail(e.at[name], "the variable has no name")
		case !value.needsTemplate() || strings.HasPrefix(name, "BERTH_"):
			c.SetEnv(task, e.at[name], name, value.String())
		case !envFileName.MatchString(name):
			c.Note(task, e.at[name], "not converted: a template cannot set a variable named %q", name)
		case e.optional[name]:
			fmt.Fprintf(&lines, "{{ with %s }}%s={{ quote . }}{{ end }}\n", value.term(), name)
		default:
			fmt.Fprintf(&lines, "%s={{ quote %s }}\n", name, value.term())
		}
	}
	if lines.Len() > 0 {
		addTemplate(task, "${BERTH_SECRETS_DIR}/.env", lines.String()).SetExpr("env", "true")
	}
}

// addTemplate adds a template whose changes restart nothing, as in Kubernetes.
func addTemplate(task *translate.Block, destination, data string) *translate.Block {
	b := task.Add("template", "")
	b.SetText("destination", destination)
	b.SetText("change_mode", "none")
	b.SetText("data", data)
	return b
}

var podMetadataField = regexp.MustCompile(`^metadata\.(labels|annotations)\['(.*)'\]$`)

// downward returns the value of a fieldRef or resourceFieldRef in n, or nil.
func (c *kubeNamespace) downward(w *workload, b *translate.Block, container, n *translate.Node) kubeValue {
	if ref := n.Block("resourceFieldRef"); ref != nil {
		return c.resourceField(w, b, container, ref)
	}
	ref := n.Block("fieldRef")
	ref.Get("apiVersion")
	field := ref.Get("fieldPath").Text()
	if m := podMetadataField.FindStringSubmatch(field); m != nil {
		switch m[2] {
		case "statefulset.kubernetes.io/pod-name":
			return w.podName()
		case "apps.kubernetes.io/pod-index", "batch.kubernetes.io/job-completion-index":
			return runtimeValue("BERTH_ALLOC_INDEX")
		}
		value := w.podMetadata.Peek(m[1]).Peek(m[2]).Text()
		c.spend(ref, len(value))
		return textValue(value)
	}
	switch field {
	case "metadata.name":
		return w.podName()
	case "metadata.namespace":
		return textValue(c.name)
	case "metadata.uid":
		return runtimeValue("BERTH_ALLOC_ID")
	case "spec.nodeName":
		return runtimeValue("node.name")
	case "status.hostIP", "status.hostIPs":
		return runtimeValue("node.address")
	case "status.podIP", "status.podIPs":
		return runtimeValue(map[bool]string{true: "node.address", false: "BERTH_ALLOC_IP"}[w.onHost])
	case "spec.serviceAccountName":
		return textValue(cmp.Or(w.pod.Peek("serviceAccountName").Text(), "default"))
	}
	c.Drop(b, ref, "Berth has no equivalent of %.80s", field)
	return nil
}

// resourceField returns a container's request or limit in the units of a resourceFieldRef.
func (c *kubeNamespace) resourceField(w *workload, b *translate.Block, container, ref *translate.Node) kubeValue {
	if name := ref.Get("containerName").Text(); name != "" {
		all := slices.Concat(w.pod.Peek("containers").Items(), w.pod.Peek("initContainers").Items())
		if i := slices.IndexFunc(all, func(n *translate.Node) bool { return n.Peek("name").Text() == name }); i >= 0 {
			container = all[i]
		}
	}
	section, name, _ := strings.Cut(ref.Get("resource").Text(), ".")
	resources := container.Peek("resources")
	value := c.quantity(cmp.Or(resources.Peek(section).Peek(name), resources.Peek("limits").Peek(name)))
	divisor := cmp.Or(c.quantity(ref.Get("divisor")), 1)
	if value == 0 && section == "limits" {
		c.Drop(b, ref, "the container has no such limit, so Kubernetes would use the node's capacity")
		return nil
	}
	const roundingError = 1e-9
	return textValue(strconv.FormatFloat(math.Abs(math.Ceil(value/divisor-roundingError)), 'f', 0, 64))
}
