package convert

import (
	"bytes"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/hashicorp/hcl/v2/hclwrite"
	"github.com/zclconf/go-cty/cty"
)

// commentPrefix marks the converter's notes in the output.
const commentPrefix = "# CONVERT: "

// block is a block of the output. It is printed as comments, attributes and then child blocks.
type block struct {
	kind, label string
	comments    []string
	// listing holds lines that are printed as a plain comment after the notes.
	listing    []string
	attributes []attribute
	children   []*block
	// optional omits the block if it is empty.
	optional bool
}

type attribute struct{ name, expr string }

// add appends a child block.
func (b *block) add(kind, label string) *block {
	child := &block{kind: kind, label: label}
	b.children = append(b.children, child)
	return child
}

// section returns the unlabelled child of the given kind, which is printed only if it has content.
func (b *block) section(kind string) *block {
	if i := slices.IndexFunc(b.children, func(child *block) bool { return child.kind == kind }); i >= 0 {
		return b.children[i]
	}
	child := b.add(kind, "")
	child.optional = true
	return child
}

func (b *block) has(name string) bool {
	return slices.ContainsFunc(b.attributes, func(a attribute) bool { return a.name == name })
}

// expr returns the expression of an attribute, or "".
func (b *block) expr(name string) string {
	if i := slices.IndexFunc(b.attributes, func(a attribute) bool { return a.name == name }); i >= 0 {
		return b.attributes[i].expr
	}
	return ""
}

func (b *block) unset(name string) {
	b.attributes = slices.DeleteFunc(b.attributes, func(a attribute) bool { return a.name == name })
}

// setExpr sets an attribute to an HCL expression.
func (b *block) setExpr(name, expr string) {
	if i := slices.IndexFunc(b.attributes, func(a attribute) bool { return a.name == name }); i >= 0 {
		b.attributes[i].expr = expr
		return
	}
	b.attributes = append(b.attributes, attribute{name, expr})
}

// setText sets a string attribute, unless text is empty.
func (b *block) setText(name, text string) {
	if text != "" {
		b.setExpr(name, stringExpr(text))
	}
}

// setList sets a list of strings, unless it is empty.
func (b *block) setList(name string, texts []string) {
	items := make([]string, len(texts))
	for i, text := range texts {
		items[i] = quote(text)
	}
	if line := strings.Join(items, ", "); len(line) > 90 {
		b.setExpr(name, "[\n"+strings.Join(items, ",\n")+",\n]")
	} else if line != "" {
		b.setExpr(name, "["+line+"]")
	}
}

// set sets an attribute to a scalar of the input, unless it is absent or empty.
func (b *block) set(name string, n *node) {
	if n != nil && n.scalar.Type() != cty.String {
		b.setExpr(name, n.text())
	} else {
		b.setText(name, n.text())
	}
}

// copy sets the attributes that have the same name and meaning in the input block n.
func (b *block) copy(n *node, names ...string) {
	for _, name := range names {
		b.set(name, n.get(name))
	}
}

// setEntry adds an entry to the map with the given name.
func (b *block) setEntry(name, key, value string) {
	b.section(name).setExpr(key, quote(value))
}

func (b *block) empty() bool {
	return len(b.comments)+len(b.attributes) == 0 && !slices.ContainsFunc(b.children, (*block).isPrinted)
}

func (b *block) isPrinted() bool { return !b.optional || !b.empty() }

func (b *block) format() []byte {
	var out bytes.Buffer
	b.writeBody(&out, quoteNone)
	return hclwrite.Format(out.Bytes())
}

func quoteNone(name string) string { return name }

func (b *block) writeBody(out *bytes.Buffer, key func(string) string) {
	start := out.Len()
	for _, comment := range b.comments {
		out.WriteString(commentPrefix + comment + "\n")
	}
	for _, line := range b.listing {
		out.WriteString(strings.TrimSpace("#   "+line) + "\n")
	}
	for _, a := range b.attributes {
		fmt.Fprintf(out, "%s = %s\n", key(a.name), a.expr)
	}
	for _, child := range b.children {
		if !child.isPrinted() {
			continue
		}
		if out.Len() > start {
			out.WriteByte('\n')
		}
		child.write(out)
	}
}

func (b *block) write(out *bytes.Buffer) {
	out.WriteString(b.kind + " ")
	key := quoteNone
	if b.label != "" {
		out.WriteString(escape(b.label, true) + " ")
	} else if slices.ContainsFunc(b.attributes, func(a attribute) bool { return !hclsyntax.ValidIdentifier(a.name) }) {
		out.WriteString("= ") // only the attribute form of a map allows arbitrary keys
		key = func(name string) string { return escape(name, true) }
	}
	if b.empty() {
		out.WriteString("{}\n")
		return
	}
	out.WriteString("{\n")
	b.writeBody(out, key)
	out.WriteString("}\n")
}

// variableMark matches a reference to an HCL variable inside a string. The reference is encoded as
// the variable's name between two Unicode noncharacters.
var variableMark = regexp.MustCompile("\ufdd0([\\w-]+)\ufdd1")

func markVariable(name string) string { return "\ufdd0" + name + "\ufdd1" }

// runtimeReference matches an escaped reference that Berth's HCL parser preserves without the escape.
var runtimeReference = regexp.MustCompile(`\$+\{(BERTH_\w+|(node|meta|attr|env)(\.[A-Za-z_][\w-]*)+)\}`)

// escape returns text as an HCL string literal without interpolation, with or without its quotes.
func escape(text string, quotes bool) string {
	literal := string(hclwrite.TokensForValue(cty.StringVal(strings.ToValidUTF8(text, "\ufffd"))).Bytes())
	if quotes {
		return literal
	}
	return literal[1 : len(literal)-1]
}

// templateBody returns the body of an HCL template for text, using escape for its literal parts.
func templateBody(text string, escape func(string) string) string {
	var b strings.Builder
	literals := variableMark.Split(text, -1)
	for i, m := range variableMark.FindAllStringSubmatch(text, -1) {
		literal := strings.TrimRight(literals[i], "$") // a $ would escape the interpolation
		b.WriteString(escape(literal) + strings.Repeat(`${"$"}`, len(literals[i])-len(literal)) + "${var." + m[1] + "}")
	}
	b.WriteString(escape(literals[len(literals)-1]))
	return runtimeReference.ReplaceAllStringFunc(b.String(), func(reference string) string {
		if strings.HasPrefix(reference, "$${") {
			return reference[1:]
		}
		return reference
	})
}

// quote returns a single-line expression for text.
func quote(text string) string {
	if m := variableMark.FindStringSubmatch(text); m != nil && m[0] == text {
		return "var." + m[1]
	}
	return `"` + templateBody(text, func(s string) string { return escape(s, false) }) + `"`
}

var (
	heredocEscaper = strings.NewReplacer("${", "$${", "%{", "%%{")
	notInHeredoc   = regexp.MustCompile(`EOT|[$%]{2}|[$%]\n|[\x00-\x08\x0b-\x1f]`)
)

// stringExpr is like quote, but uses a heredoc for multi-line text that a heredoc can represent
// exactly.
func stringExpr(text string) string {
	if strings.Count(text, "\n") < 2 || !strings.HasSuffix(text, "\n") || notInHeredoc.MatchString(text) {
		return quote(text)
	}
	return "<<EOT\n" + templateBody(text, heredocEscaper.Replace) + "EOT"
}
