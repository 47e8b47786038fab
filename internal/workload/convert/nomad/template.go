package nomad

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"text/template/parse"

	"github.com/berthd/berth/internal/workload/convert/translate"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// valueKind is the inferred type of a value in a template.
type valueKind int

const (
	unknownValue valueKind = iota
	serviceList
	serviceInstance
	nomadItems // the result of nomadVar
	nomadItem
	nomadTuples // the result of .Tuples, which becomes the items themselves
	nomadTuple
	vaultSecret
)

// templateFunctions maps consul-template's functions to Berth functions that take the same arguments.
var templateFunctions = map[string]string{
	"toLower": "lower", "toUpper": "upper", "trimSpace": "trim", "replaceAll": "replace", "multiply": "mul",
	"add": "add", "join": "join", "split": "split", "indent": "indent", "toJSON": "toJSON", "parseJSON": "parseJSON",
	"base64Encode": "base64Encode", "base64Decode": "base64Decode",
	"sprig_default": "default", "sprig_quote": "quote", "sprig_lower": "lower", "sprig_upper": "upper", "sprig_trim": "trim",
	"sprig_b64enc": "base64Encode", "sprig_b64dec": "base64Decode", "sprig_replace": "replace", "sprig_toJson": "toJSON", "sprig_fromJson": "parseJSON",
	"sprig_contains": "contains", "sprig_hasPrefix": "hasPrefix", "sprig_hasSuffix": "hasSuffix", "sprig_join": "join", "sprig_splitList": "split",
	"toJSONPretty": "toJSON", "sprig_toPrettyJson": "toJSON", "sprig_add": "add", "sprig_mul": "mul", "sprig_sub": "sub", "sprig_toString": "print", "sprig_sortAlpha": "sorted",
	"sprig_indent": "indent", "sprig_first": "first", "sprig_last": "last",
}

var builtinFunctions = []string{"and", "or", "not", "len", "index", "slice", "eq", "ne", "lt", "le", "gt", "ge", "html", "js", "print", "printf", "println", "urlquery"}

var instanceFields = map[string]string{"Address": "address", "NodeAddress": "address", "Port": "port", "Tags": "tags", "Node": "node", "ServiceMeta": "meta", "AllocID": "alloc", "JobID": "job"}

// templateTranslator rewrites the pipelines of a consul-template template in place, so that the
// text and layout around them are preserved.
type templateTranslator struct {
	edits     []edit
	remarks   []translate.Note
	variables map[string]valueKind
	err       error
}

// edit replaces the pipeline that starts at an offset of the source.
type edit struct {
	start int
	text  string
}

// translateTemplate returns a template with Berth's functions, and remarks for the user.
func translateTemplate(text, left, right string) (string, []translate.Note, error) {
	if strings.Count(text, "(") > maxTemplateNesting {
		return "", nil, fmt.Errorf("the template has more than %d parentheses", maxTemplateNesting)
	}
	tree, trees := parse.New("line"), map[string]*parse.Tree{}
	tree.Mode = parse.SkipFuncCheck
	if _, err := tree.Parse(text, left, right, trees); err != nil {
		return "", nil, fmt.Errorf("line %s", strings.TrimPrefix(err.Error(), "template: line:"))
	}
	if len(trees) > 1 {
		return "", nil, fmt.Errorf("nested templates are not translated")
	}
	t := &templateTranslator{variables: map[string]valueKind{}}
	t.list(tree.Root, unknownValue)
	if t.err != nil {
		return "", nil, t.err
	}
	right = cmp.Or(right, "}}")
	var b strings.Builder
	offset := 0
	for _, e := range t.edits {
		b.WriteString(text[offset:e.start] + e.text)
		offset = e.start + pipelineLength(text[e.start:], right)
	}
	return b.String() + text[offset:], t.remarks, nil
}

const maxTemplateNesting = 10_000

// pipelineLength returns the length of the pipeline at the start of text, without the spaces and
// trim marker before the delimiter.
func pipelineLength(text, right string) int {
	i := 0
	for i < len(text) && !strings.HasPrefix(text[i:], right) {
		if quoted, err := strconv.QuotedPrefix(text[i:]); err == nil {
			i += len(quoted)
		} else {
			i++
		}
	}
	return len(strings.TrimRight(strings.TrimSuffix(text[:i], "-"), " \t\r\n"))
}

func (t *templateTranslator) fail(format string, args ...any) {
	if t.err == nil {
		t.err = fmt.Errorf(format, args...)
	}
}

func (t *templateTranslator) remark(kind translate.Kind, format string, args ...any) {
	t.remarks = append(t.remarks, translate.Note{Kind: kind, Text: fmt.Sprintf(format, args...)})
}

func (t *templateTranslator) list(list *parse.ListNode, dot valueKind) {
	if list == nil {
		return
	}
	for _, n := range list.Nodes {
		switch n := n.(type) {
		case *parse.ActionNode:
			t.action(n.Pipe, dot, false)
		case *parse.IfNode:
			t.action(n.Pipe, dot, false)
			t.list(n.List, dot)
			t.list(n.ElseList, dot)
		case *parse.WithNode:
			t.list(n.List, t.action(n.Pipe, dot, false))
			t.list(n.ElseList, dot)
		case *parse.RangeNode:
			t.list(n.List, t.action(n.Pipe, dot, true))
			t.list(n.ElseList, dot)
		case *parse.TemplateNode:
			t.fail("nested templates are not translated")
		}
	}
}

// action translates a top-level pipeline. It returns the kind of the pipeline's value or, if
// iterate is set, the kind of the value's elements.
func (t *templateTranslator) action(pipe *parse.PipeNode, dot valueKind, iterate bool) valueKind {
	text, kind := t.pipeline(pipe, dot)
	if kind == nomadTuples && iterate && len(pipe.Decl) == 0 {
		text = "$tupleKey, $tupleValue := " + text
	} else if kind == nomadTuples {
		t.fail("Berth has no equivalent of .Tuples")
	}
	if iterate {
		kind = element(kind)
	}
	if len(pipe.Decl) > 0 {
		t.variables[pipe.Decl[len(pipe.Decl)-1].Ident[0]] = kind
	}
	var original []string
	for _, command := range pipe.Cmds {
		original = append(original, command.String())
	}
	if text != strings.Join(original, " | ") {
		t.edits = append(t.edits, edit{int(pipe.Cmds[0].Position()), text})
	}
	return kind
}

func element(kind valueKind) valueKind {
	return map[valueKind]valueKind{serviceList: serviceInstance, nomadItems: nomadItem, nomadTuples: nomadTuple}[kind]
}

func (t *templateTranslator) pipeline(pipe *parse.PipeNode, dot valueKind) (text string, kind valueKind) {
	for i, command := range pipe.Cmds {
		if text == `env "NOMAD_ALLOC_INDEX"` && command.String() == "parseInt" {
			text = "$.alloc.index"
			continue
		}
		var part string
		if part, kind = t.command(command, dot, i > 0); i > 0 {
			part = " | " + part
		}
		text += part
	}
	return text, kind
}

func (t *templateTranslator) command(command *parse.CommandNode, dot valueKind, piped bool) (string, valueKind) {
	var args []string
	var kinds []valueKind
	for _, arg := range command.Args[1:] {
		text, kind := t.operand(arg, dot)
		args, kinds = append(args, text), append(kinds, kind)
	}
	function, ok := command.Args[0].(*parse.IdentifierNode)
	switch {
	case !ok && len(args) == 0:
		return t.operand(command.Args[0], dot)
	case !ok:
		t.fail("method calls such as %s are not translated", command.Args[0])
		return "", unknownValue
	case function.Ident == "index" && len(args) == 2:
		return "index " + strings.Join(args, " "), element(kinds[0])
	case slices.Contains(builtinFunctions, function.Ident):
		return strings.Join(append([]string{function.Ident}, args...), " "), unknownValue
	case templateFunctions[function.Ident] != "":
		return strings.Join(append([]string{templateFunctions[function.Ident]}, args...), " "), unknownValue
	case function.Ident == "subtract" && len(args) > 0: // the subtrahend comes first
		return strings.Join(append([]string{"add (sub 0 " + args[0] + ")"}, args[1:]...), " "), unknownValue
	case piped || len(args) == 0:
		t.fail("Berth has no equivalent of %s", function.Ident)
		return "", unknownValue
	}
	return t.lookup(function.Ident, args)
}

// lookup translates a function that reads the environment, a service, a variable or a secret.
func (t *templateTranslator) lookup(function string, args []string) (string, valueKind) {
	name, err := strconv.Unquote(args[0])
	literal := err == nil
	switch call := fmt.Sprint(function, "/", len(args)); call {
	case "sockaddr/1":
		if name == "GetPrivateIP" {
			return "$.node.address", unknownValue
		}
	case "loop/1":
		return args[0], unknownValue
	case "env/1", "mustEnv/1":
		if literal {
			return t.env(name), unknownValue
		}
		t.remark(translate.Differs, "env gets a computed name; the task has only the NOMAD_ variables in its env block")
		return "env " + args[0], unknownValue
	case "envOrDefault/2":
		return fmt.Sprintf("or (env %s) %s", args[0], args[1]), unknownValue
	case "service/1", "nomadService/1", "service/2":
		if len(args) == 2 && args[1] != `"passing"` {
			break
		}
		name = strings.TrimSuffix(name, "|passing") // the default
		if tag, service, tagged := strings.Cut(name, "."); literal && tagged && !strings.ContainsAny(name, "@|~\ufdd0") {
			return fmt.Sprintf("tryService %q %q", translate.DNSLabel(service), tag), serviceList
		} else if literal && !strings.ContainsAny(name, "@|~\ufdd0") {
			return fmt.Sprintf("tryService %q", translate.DNSLabel(name)), serviceList
		} else if !strings.ContainsAny(name, "@|~") {
			return "tryService " + args[0], serviceList
		}
	case "nomadVar/1", "nomadVarExists/1":
		path := t.variablePath(args[0])
		t.remark(translate.Step, "copy the variable's items: berth var put %s KEY=VALUE...", path)
		return map[string]string{"nomadVar": "var ", "nomadVarExists": "tryVar "}[function] + path, nomadItems
	case "secret/1":
		if strings.Contains(name, "/creds/") || strings.Contains(name, "/sts/") {
			t.remark(translate.Differs, "Vault generates and rotates %s, but a variable has fixed values", args[0])
		}
		path := t.variablePath(args[0])
		t.remark(translate.Step, "the Vault secret %s is now a variable; copy its keys: berth var put %s KEY=VALUE...", args[0], path)
		return "var " + path, vaultSecret
	case "key/1", "keyExists/1", "keyOrDefault/2":
		path := t.variablePath(args[0])
		t.remark(translate.Step, "the Consul key %s is now a variable; copy it: berth var put %s value=VALUE", args[0], path)
		switch function {
		case "key":
			return fmt.Sprintf("(var %s).value", path), unknownValue
		case "keyExists":
			return "tryVar " + path, unknownValue
		}
		return fmt.Sprintf(`or (index (tryVar %s) "value") %s`, path, args[1]), unknownValue
	}
	t.fail("Berth has no equivalent of %s %s", function, strings.Join(args, " "))
	return "", unknownValue
}

var validPath = regexp.MustCompile(`^[\w.-]+(/[\w.-]+)*$`)

const maxPath = 128

// variablePath removes the spaces and slashes around a quoted path, and reports a path that is still invalid.
func (t *templateTranslator) variablePath(arg string) string {
	if arg[0] != '"' && arg[0] != '`' {
		return arg
	}
	path := strings.Trim(arg[1:len(arg)-1], " \t/")
	if known := translate.VariableMark.ReplaceAllString(path, "x"); !validPath.MatchString(known) || len(known) > maxPath {
		t.remark(translate.Differs, `"%s" is not a valid variable path, so the template cannot be rendered; in the template and in berth var put, use at most %d letters, digits, "-", "_", "." and "/"`, path, maxPath)
	}
	return arg[:1] + path + arg[:1]
}

// env translates env "name". NOMAD_ variables keep their names, because the task's env defines them.
func (t *templateTranslator) env(name string) string {
	attribute, ok := nomadAttributes[name]
	if name == "attr.kernel.arch" { // x86_64, whereas node.arch is amd64
		attribute, ok = "", false
	} else if strings.HasPrefix(name, "meta.") {
		attribute, ok = name, true
	}
	switch kind, key, _ := strings.Cut(attribute, "."); {
	case name == "attr.unique.network.ip-address":
		return "$.node.address"
	case kind == "meta":
		return fmt.Sprintf("index $.node.meta %q", key)
	case kind == "node" && key != "region":
		return "$.node." + key
	case ok:
		return fmt.Sprintf("index $.node.attributes %q", attribute)
	case strings.HasPrefix(name, "attr.") || strings.HasPrefix(name, "node."):
		t.remark(translate.Differs, "Berth has no node attribute like %s, so it is empty", name)
	}
	return fmt.Sprintf("env %q", name)
}

func (t *templateTranslator) operand(n parse.Node, dot valueKind) (string, valueKind) {
	switch n := n.(type) {
	case *parse.DotNode:
		return ".", dot
	case *parse.FieldNode:
		return t.fields("", dot, n.Ident)
	case *parse.VariableNode:
		return t.fields(n.Ident[0], t.variables[n.Ident[0]], n.Ident[1:])
	case *parse.ChainNode:
		base, kind := t.operand(n.Node, dot)
		return t.fields(base, kind, n.Field)
	case *parse.PipeNode:
		if len(n.Decl) > 0 {
			t.fail("declarations in parentheses are not translated")
		}
		text, kind := t.pipeline(n, dot)
		return "(" + text + ")", kind
	case *parse.IdentifierNode:
		if !slices.Contains(builtinFunctions, n.Ident) && !slices.Contains(berthv1.TemplateFunctions, n.Ident) {
			t.fail("Berth has no equivalent of %s", n.Ident)
		}
	}
	return n.String(), unknownValue
}

// fields translates the selection of fields from base, which is "" for the dot.
func (t *templateTranslator) fields(base string, kind valueKind, names []string) (string, valueKind) {
	if len(names) == 0 {
		return base, kind
	}
	names = slices.Clone(names)
	switch {
	case kind == serviceInstance && instanceFields[names[0]] != "":
		names[0] = instanceFields[names[0]]
	case kind == vaultSecret && names[0] == "Data":
		if names = names[1:]; len(names) > 0 && names[0] == "data" { // version 2 of the KV engine
			names = names[1:]
		}
	case kind == nomadTuple && len(names) == 1 && (names[0] == "K" || names[0] == "V"):
		return map[string]string{"K": "$tupleKey", "V": "$tupleValue"}[names[0]], unknownValue
	case kind == nomadItems && len(names) == 1 && names[0] == "Tuples":
		return cmp.Or(base, "."), nomadTuples
	case kind == nomadItems && len(names) == 1 && names[0] == "Keys":
		return "(keys " + cmp.Or(base, ".") + ")", unknownValue
	case kind == nomadItem && len(names) == 1 && names[0] == "Value":
		names = nil
	case kind == nomadItems && len(names) == 2 && names[1] == "Value":
		names = names[:1]
	case kind == nomadItems && !slices.Contains([]string{"Keys", "Values", "Tuples", "Metadata", "Parent"}, names[0]):
	case kind != unknownValue || slices.Contains([]string{"Key", "Value", "K", "V"}, names[len(names)-1]):
		t.fail("Berth has no equivalent of .%s", strings.Join(names, "."))
	}
	if len(names) == 0 && base != "" {
		return base, unknownValue
	}
	return base + "." + strings.Join(names, "."), unknownValue
}
