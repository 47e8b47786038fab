package translate

import (
	"bytes"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/hashicorp/hcl/v2/hclwrite"
	"github.com/zclconf/go-cty/cty"

	"github.com/berthd/berth/internal/workload/convert/format"
)

// SetInt sets an attribute to a number.
func (b *Block) SetInt(name string, value int) { b.SetExpr(name, strconv.Itoa(value)) }

// CollectReferences adds the variables that the expressions in b use to found.
func (b *Block) CollectReferences(found map[string]bool) {
	for _, a := range b.Attributes {
		body, _ := hclsyntax.ParseConfig([]byte("x = "+a.Expr+"\n"), "", hcl.InitialPos)
		attributes, _ := body.Body.JustAttributes()
		if x := attributes["x"]; x != nil {
			for _, t := range x.Expr.Variables() {
				if names := Steps(t); names[0] == "var" && len(names) == 2 {
					found[names[1]] = true
				}
			}
		}
	}
	for _, child := range b.Children {
		child.CollectReferences(found)
	}
}

// Block is a block of the output. It is printed as comments, attributes and then child blocks.
type Block struct {
	Kind, Label string
	Comments    []string
	// Listing holds lines that are printed as a plain comment after the notes.
	Listing    []string
	Attributes []Attribute
	Children   []*Block
	// optional omits the block if it is empty.
	optional bool
}

// Attribute is a name and its HCL expression.
type Attribute struct{ Name, Expr string }

// Add appends a child block.
func (b *Block) Add(kind, label string) *Block {
	child := &Block{Kind: kind, Label: label}
	b.Children = append(b.Children, child)
	return child
}

// Section returns the unlabelled child of the given kind, which is printed only if it has content.
func (b *Block) Section(kind string) *Block {
	if i := slices.IndexFunc(b.Children, func(child *Block) bool { return child.Kind == kind }); i >= 0 {
		return b.Children[i]
	}
	child := b.Add(kind, "")
	child.optional = true
	return child
}

// Has reports whether an attribute is set.
func (b *Block) Has(name string) bool {
	return slices.ContainsFunc(b.Attributes, func(a Attribute) bool { return a.Name == name })
}

// Expr returns the expression of an attribute, or "".
func (b *Block) Expr(name string) string {
	if i := slices.IndexFunc(b.Attributes, func(a Attribute) bool { return a.Name == name }); i >= 0 {
		return b.Attributes[i].Expr
	}
	return ""
}

// Unset deletes an attribute.
func (b *Block) Unset(name string) {
	b.Attributes = slices.DeleteFunc(b.Attributes, func(a Attribute) bool { return a.Name == name })
}

// SetExpr sets an attribute to an HCL expression.
func (b *Block) SetExpr(name, expr string) {
	if i := slices.IndexFunc(b.Attributes, func(a Attribute) bool { return a.Name == name }); i >= 0 {
		b.Attributes[i].Expr = expr
		return
	}
	b.Attributes = append(b.Attributes, Attribute{name, expr})
}

// SetText sets a string attribute, unless text is empty.
func (b *Block) SetText(name, text string) {
	if text != "" {
		b.SetExpr(name, StringExpr(text))
	}
}

// SetList sets a list of strings, unless it is empty.
func (b *Block) SetList(name string, texts []string) {
	items := make([]string, len(texts))
	for i, text := range texts {
		items[i] = Quote(text)
	}
	if line := strings.Join(items, ", "); len(line) > 90 {
		b.SetExpr(name, "[\n"+strings.Join(items, ",\n")+",\n]")
	} else if line != "" {
		b.SetExpr(name, "["+line+"]")
	}
}

// Set sets an attribute to a scalar of the input, unless it is absent or empty.
func (b *Block) Set(name string, n *Node) {
	if n != nil && n.Scalar.Type() != cty.String {
		b.SetExpr(name, n.Text())
	} else {
		b.SetText(name, n.Text())
	}
}

// Copy sets the attributes that have the same name and meaning in the input block n.
func (b *Block) Copy(n *Node, names ...string) {
	for _, name := range names {
		b.Set(name, n.Get(name))
	}
}

// SetEntry adds an entry to the map with the given name.
func (b *Block) SetEntry(name, key, value string) {
	b.Section(name).SetExpr(key, Quote(value))
}

func (b *Block) empty() bool {
	return len(b.Comments)+len(b.Attributes) == 0 && !slices.ContainsFunc(b.Children, (*Block).isPrinted)
}

func (b *Block) isPrinted() bool { return !b.optional || !b.empty() }

// Format returns the block's contents as HCL.
func (b *Block) Format() []byte {
	var out bytes.Buffer
	b.writeBody(&out, quoteNone)
	return hclwrite.Format(out.Bytes())
}

func quoteNone(name string) string { return name }

func (b *Block) writeBody(out *bytes.Buffer, key func(string) string) {
	start := out.Len()
	for _, comment := range b.Comments {
		out.WriteString(format.CommentPrefix + comment + "\n")
	}
	for _, line := range b.Listing {
		out.WriteString(strings.TrimSpace("#   "+line) + "\n")
	}
	for _, a := range b.Attributes {
		fmt.Fprintf(out, "%s = %s\n", key(a.Name), a.Expr)
	}
	for _, child := range b.Children {
		if !child.isPrinted() {
			continue
		}
		if out.Len() > start {
			out.WriteByte('\n')
		}
		child.write(out)
	}
}

func (b *Block) write(out *bytes.Buffer) {
	out.WriteString(b.Kind + " ")
	key := quoteNone
	if b.Label != "" {
		out.WriteString(Escape(b.Label, true) + " ")
	} else if slices.ContainsFunc(b.Attributes, func(a Attribute) bool { return !hclsyntax.ValidIdentifier(a.Name) }) {
		out.WriteString("= ") // only the attribute form of a map allows arbitrary keys
		key = func(name string) string { return Escape(name, true) }
	}
	if b.empty() {
		out.WriteString("{}\n")
		return
	}
	out.WriteString("{\n")
	b.writeBody(out, key)
	out.WriteString("}\n")
}

// VariableMark matches a reference to an HCL variable inside a string. The reference is encoded as
// the variable's name between two Unicode noncharacters.
var VariableMark = regexp.MustCompile("\ufdd0([\\w-]+)\ufdd1")

// MarkVariable returns the placeholder that the output prints as a reference to a variable.
func MarkVariable(name string) string { return "\ufdd0" + name + "\ufdd1" }

// runtimeReference matches an escaped reference that Berth's HCL parser preserves without the escape.
var runtimeReference = regexp.MustCompile(`\$+\{(BERTH_\w+|(node|meta|attr|env)(\.[A-Za-z_][\w-]*)+)\}`)

// Escape returns text as an HCL string literal without interpolation, with or without its quotes.
func Escape(text string, quotes bool) string {
	literal := string(hclwrite.TokensForValue(cty.StringVal(strings.ToValidUTF8(text, "\ufffd"))).Bytes())
	if quotes {
		return literal
	}
	return literal[1 : len(literal)-1]
}

// templateBody returns the body of an HCL template for text, using escape for its literal parts.
func templateBody(text string, escape func(string) string) string {
	var b strings.Builder
	literals := VariableMark.Split(text, -1)
	for i, m := range VariableMark.FindAllStringSubmatch(text, -1) {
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

// Quote returns a single-line expression for text.
func Quote(text string) string {
	if m := VariableMark.FindStringSubmatch(text); m != nil && m[0] == text {
		return "var." + m[1]
	}
	return `"` + templateBody(text, func(s string) string { return Escape(s, false) }) + `"`
}

var (
	heredocEscaper = strings.NewReplacer("${", "$${", "%{", "%%{")
	notInHeredoc   = regexp.MustCompile(`EOT|[$%]{2}|[$%]\n|[\x00-\x08\x0b-\x1f]`)
)

// StringExpr is like Quote, but uses a heredoc for multi-line text that a heredoc can represent
// exactly.
func StringExpr(text string) string {
	if strings.Count(text, "\n") < 2 || !strings.HasSuffix(text, "\n") || notInHeredoc.MatchString(text) {
		return Quote(text)
	}
	return "<<EOT\n" + templateBody(text, heredocEscaper.Replace) + "EOT"
}
