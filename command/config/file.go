package config

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/zclconf/go-cty/cty"

	"github.com/berthd/berth/command/internal/near"
	"github.com/berthd/berth/jobspec"
)

// MaxFileBytes limits the size of a configuration file, which also bounds the work of the
// recursive HCL parser.
const MaxFileBytes = 64 << 10

// Parse applies one file to c. On failure it returns a *jobspec.Errors and leaves c unchanged.
func (c *Config) Parse(name string, src []byte) error {
	p := &parser{name: name, lines: strings.Split(string(src), "\n")}
	if len(src) > MaxFileBytes {
		p.add(hcl.Range{}, "the file is larger than 64 KiB", "")
		return p.err()
	}
	if reason := checkNesting(src); reason != "" {
		p.add(hcl.Range{}, reason, "")
		return p.err()
	}
	file, diags := hclsyntax.ParseConfig(src, name, hcl.InitialPos)
	for _, d := range diags {
		rng := hcl.Range{}
		if d.Subject != nil {
			rng = *d.Subject
		}
		p.add(rng, lowerFirst(d.Summary)+": "+lowerFirst(strings.TrimSuffix(d.Detail, ".")), "")
	}
	if len(p.diags) > 0 {
		return p.err()
	}
	next := *c
	body, ok := file.Body.(*hclsyntax.Body)
	if !ok {
		p.add(hcl.Range{}, "the file is not valid HCL", "")
		return p.err()
	}
	p.body(body, reflect.ValueOf(&next).Elem(), "")
	if len(p.diags) > 0 {
		return p.err()
	}
	*c = next
	return nil
}

// maxNesting is more than any configuration needs, and keeps the HCL parser from overflowing its
// stack.
const maxNesting = 100

// checkNesting returns an error message if src nests deeper than maxNesting, and otherwise "".
func checkNesting(src []byte) string {
	depth := 0
	for _, b := range src {
		switch b {
		case '{', '[', '(':
			if depth++; depth > maxNesting {
				return "brackets are nested too deeply"
			}
		case '}', ']', ')':
			depth = max(0, depth-1)
		}
	}
	return ""
}

// parser collects the errors in one file.
type parser struct {
	name  string
	lines []string
	diags []jobspec.Diagnostic
}

func (p *parser) add(rng hcl.Range, summary, hint string) {
	d := jobspec.Diagnostic{File: p.name, Line: rng.Start.Line, Col: rng.Start.Column, Summary: summary, Hint: hint}
	if i := rng.Start.Line - 1; i >= 0 && i < len(p.lines) {
		d.Snippet = strings.TrimSuffix(p.lines[i], "\r")
	}
	p.diags = append(p.diags, d)
}

func (p *parser) err() error {
	slices.SortStableFunc(p.diags, func(a, b jobspec.Diagnostic) int { return (a.Line-b.Line)<<12 + a.Col - b.Col })
	e := &jobspec.Errors{Diagnostics: p.diags}
	if n := len(p.diags); n > jobspec.MaxDiagnostics {
		e.Diagnostics, e.More = p.diags[:jobspec.MaxDiagnostics], n-jobspec.MaxDiagnostics
	}
	return e
}

// body decodes a block into its struct.
func (p *parser) body(body *hclsyntax.Body, block reflect.Value, path string) {
	fields := fieldsOf(block, path)
	blockName := cmp.Or(path, "the configuration")
	find := func(name string) *field {
		for i := range fields {
			if fields[i].name == name {
				return &fields[i]
			}
		}
		return nil
	}
	for _, attr := range body.Attributes {
		f := find(attr.Name)
		switch {
		case f == nil:
			p.add(attr.NameRange, fmt.Sprintf("unknown attribute %q in %s", attr.Name, blockName), suggestion(attr.Name, fields))
		case f.block, f.isLabeled():
			p.add(attr.NameRange, fmt.Sprintf("%q is a block", attr.Name), fmt.Sprintf("use %s { ... }", attr.Name))
		default:
			p.attribute(attr, f)
		}
	}
	seen := map[string]bool{}
	for _, b := range body.Blocks {
		f := find(b.Type)
		switch {
		case f == nil:
			p.add(b.TypeRange, fmt.Sprintf("unknown block %q in %s", b.Type, blockName), suggestion(b.Type, fields))
		case f.isLabeled():
			p.labeledBlock(b, f, seen)
		case !f.block && f.value.Kind() == reflect.Map:
			p.add(b.TypeRange, fmt.Sprintf("%q is an attribute", b.Type), fmt.Sprintf("use %s = { ... }", b.Type))
		case !f.block:
			p.add(b.TypeRange, fmt.Sprintf("%q is an attribute, not a block", b.Type), fmt.Sprintf("use %s = ...", b.Type))
		case len(b.Labels) > 0:
			p.add(b.LabelRanges[0], fmt.Sprintf("the block %q takes no label", b.Type), "")
		case seen[b.Type]:
			p.add(b.TypeRange, fmt.Sprintf("duplicate block %q", b.Type), "merge the two blocks")
		default:
			seen[b.Type] = true
			p.body(b.Body, f.value, f.path)
		}
	}
}

func suggestion(typed string, fields []field) string {
	names := make([]string, 0, len(fields))
	for _, f := range fields {
		names = append(names, f.name)
	}
	if match := near.Word(typed, names); match != "" {
		return fmt.Sprintf("did you mean %q?", match)
	}
	return "expected one of: " + strings.Join(names, ", ")
}

// attribute evaluates an attribute and sets its field.
func (p *parser) attribute(attr *hclsyntax.Attribute, f *field) {
	rng := attr.Expr.StartRange()
	v := cty.DynamicVal
	var diags hcl.Diagnostics
	if isLiteral(attr.Expr) {
		v, diags = attr.Expr.Value(nil)
	}
	if diags.HasErrors() || !isLiteral(attr.Expr) {
		p.add(rng, fmt.Sprintf("%s must be a literal value: variables and functions are not supported", f.path), "")
		return
	}
	if !v.IsWhollyKnown() || v.IsNull() {
		p.add(rng, f.path+" has no value", "omit it to use the default")
		return
	}
	if verr := f.setValue(v); verr != nil {
		p.add(rng, f.path+": "+verr.reason, verr.hint)
	}
}

func lowerFirst(text string) string {
	if text == "" {
		return text
	}
	return strings.ToLower(text[:1]) + text[1:]
}
