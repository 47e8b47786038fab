package nomad

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/hashicorp/hcl/v2/ext/typeexpr"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/zclconf/go-cty/cty"
	ctyconvert "github.com/zclconf/go-cty/cty/convert"

	"github.com/berthd/berth/internal/workload/convert/format"
	"github.com/berthd/berth/internal/workload/convert/translate"
	"github.com/berthd/berth/jobspec"
)

// variable is an input variable of a Nomad job.
type variable struct {
	// node holds the settings other than type and default.
	node  *translate.Node
	typ   cty.Type
	value cty.Value // NilVal if there is none
	// inlined is set if the output contains the value in place of a reference.
	inlined bool
}

var (
	needsTranslation = regexp.MustCompile(`\{\{|\$\{|NOMAD_|\.consul\b|^(local|secrets|alloc)/`)
	plainVariable    = regexp.MustCompile(`^[A-Za-z_][\w-]*$`)
)

// isSymbolic reports whether references to v can remain in the output.
func (v *variable) isSymbolic() bool {
	switch {
	case v == nil || !plainVariable.MatchString(v.node.Label):
		return false
	case v.value == cty.NilVal:
		return v.typ.IsPrimitiveType() || v.typ == cty.DynamicPseudoType
	}
	return !v.value.IsNull() && v.value.Type().IsPrimitiveType() && !needsTranslation.MatchString(scalarText(v.value))
}

func scalarText(v cty.Value) string {
	return (&translate.Node{Kind: translate.ScalarNode, Scalar: v}).Text()
}

// declare reads the variable, variables and locals blocks, and applies the given values.
func (r *nomadReader) declare(root *translate.Node, body *hclsyntax.Body, opts translate.Options) error {
	for _, b := range body.Blocks {
		if b.Type == "variable" && len(b.Labels) == 1 {
			if err := r.declareVariable(root, b.Labels[0], b.Body); err != nil {
				return err
			}
		}
		for _, name := range slices.Sorted(maps.Keys(b.Body.Attributes)) {
			switch a := b.Body.Attributes[name]; b.Type {
			case "locals":
				r.locals[name] = &local{expr: a.Expr}
			case "variables":
				if err := r.declareVariable(root, name, &hclsyntax.Body{Attributes: hclsyntax.Attributes{"default": a}, SrcRange: a.SrcRange}); err != nil {
					return err
				}
			}
		}
	}
	return r.assign(opts)
}

// assign sets variables from NOMAD_VAR_*, the variable files and -var, in increasing precedence.
func (r *nomadReader) assign(opts translate.Options) error {
	for _, entry := range opts.Environ {
		key, value, _ := strings.Cut(entry, "=")
		if name, ok := strings.CutPrefix(key, "NOMAD_VAR_"); ok && r.variables[name] != nil {
			if err := r.assignText(name, value); err != nil {
				return fmt.Errorf("%s: %w", key, err)
			}
		}
	}
	for _, f := range opts.VarFiles {
		if err := r.assignFile(f); err != nil {
			return fmt.Errorf("%s: %w", f.Name, err)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(opts.Variables)) {
		if err := r.assignText(name, opts.Variables[name]); err != nil {
			return fmt.Errorf("variable %q: %w", name, err)
		}
	}
	return nil
}

// assignFile sets the declared variables that a file defines. Jobs often share one file.
func (r *nomadReader) assignFile(f jobspec.File) error {
	text, err := format.Normalize(f.Data)
	if err != nil {
		return fmt.Errorf("%s: %w", f.Name, err)
	}
	body, err := parseHCL2(text, f.Name)
	if err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(body.Attributes)) {
		if v := r.variables[name]; v != nil {
			if err := r.assignExpr(v, body.Attributes[name].Expr); err != nil {
				return fmt.Errorf("variable %q: %w", name, err)
			}
		}
	}
	return nil
}

func (r *nomadReader) assignExpr(v *variable, expr hclsyntax.Expression) error {
	value, err := r.value(expr, nil)
	if err == nil {
		v.value, err = ctyconvert.Convert(r.inlineValue(value), v.typ)
	}
	return err
}

func (r *nomadReader) declareVariable(root *translate.Node, name string, body *hclsyntax.Body) error {
	v := &variable{node: root.Add("variable", name, body.SrcRange.Start.Line), typ: cty.DynamicPseudoType}
	if a := body.Attributes["type"]; a != nil {
		if typ, diags := typeexpr.TypeConstraint(a.Expr); !diags.HasErrors() {
			v.typ = typ
		}
	}
	if a := body.Attributes["default"]; a != nil {
		if err := r.assignExpr(v, a.Expr); err != nil {
			return fmt.Errorf("line %d: default of variable %q: %w", a.SrcRange.Start.Line, name, err)
		}
	}
	rest := &hclsyntax.Body{Attributes: maps.Clone(body.Attributes)}
	delete(rest.Attributes, "type")
	delete(rest.Attributes, "default")
	r.body(v.node, rest, nil)
	for _, b := range body.Blocks {
		v.node.Add(b.Type, "", b.TypeRange.Start.Line).Err = fmt.Errorf("copy the block to the spec if it is still needed")
	}
	r.variables[name] = v
	return nil
}

// assignText sets a variable from the command line, where a collection is an HCL expression.
func (r *nomadReader) assignText(name, text string) (err error) {
	v := r.variables[name]
	if v == nil {
		return fmt.Errorf("the job does not declare it")
	}
	typ := v.typ
	if typ == cty.DynamicPseudoType && v.value != cty.NilVal {
		typ = v.value.Type()
	}
	if typ.IsPrimitiveType() || typ == cty.DynamicPseudoType {
		v.value, err = ctyconvert.Convert(cty.StringVal(text), typ)
		return err
	}
	body, err := parseHCL2([]byte("value = "+text), name)
	if err != nil {
		return err
	}
	return r.assignExpr(v, body.Attributes["value"].Expr)
}

// variableValue returns the value of a variable, for a context in which a reference is not
// allowed.
func (r *nomadReader) variableValue(name string) (cty.Value, error) {
	v := r.variables[name]
	switch {
	case v == nil:
		return cty.NilVal, fmt.Errorf("var.%s is not declared", name)
	case v.value == cty.NilVal:
		if r.err == nil {
			r.err = fmt.Errorf("the conversion needs the value of variable %q; set it with -var %s=VALUE", name, name)
		}
		return cty.NilVal, r.err
	}
	v.inlined = true
	return v.value, nil
}

// inline replaces the variables in text with their values.
func (r *nomadReader) inline(text string) string {
	return translate.VariableMark.ReplaceAllStringFunc(text, func(mark string) string {
		v, err := r.variableValue(translate.VariableMark.FindStringSubmatch(mark)[1])
		if err != nil || v.IsNull() || !v.Type().IsPrimitiveType() || !r.spend(v) {
			return ""
		}
		return scalarText(v)
	})
}

// inlineValue replaces the variables in all strings of v.
func (r *nomadReader) inlineValue(v cty.Value) cty.Value {
	v, _ = cty.Transform(v, func(_ cty.Path, v cty.Value) (cty.Value, error) {
		if v.Type() != cty.String || v.IsNull() {
			return v, nil
		}
		if m := translate.VariableMark.FindStringSubmatch(v.AsString()); m != nil && m[0] == v.AsString() {
			if value, err := r.variableValue(m[1]); err == nil {
				return value, nil
			}
		}
		return cty.StringVal(r.inline(v.AsString())), nil
	})
	return v
}

// declarations returns a variable block for each variable that the converted job refers to.
func (c *nomad) declarations(job *translate.Block) (blocks []*translate.Block) {
	referenced := map[string]bool{}
	job.CollectReferences(referenced)
	for _, name := range slices.Sorted(maps.Keys(c.variables)) {
		v := c.variables[name]
		if !referenced[name] {
			v.node.Ignore()
			c.Remark(translate.Info, c.File, v.node, "%q is not needed: its uses were replaced by its value or not converted", name)
			continue
		}
		b := &translate.Block{Kind: "variable", Label: name}
		blocks, v.node.Used = append(blocks, b), true
		if v.typ != cty.DynamicPseudoType {
			b.SetExpr("type", typeexpr.TypeString(v.typ))
		}
		switch {
		case v.value == cty.NilVal:
			c.Required[name] = map[bool]string{true: "true", false: "1"}[v.typ == cty.Bool]
		case v.value.Type() == cty.String:
			b.SetExpr("default", translate.Escape(v.value.AsString(), true))
		default:
			b.SetExpr("default", scalarText(v.value))
		}
		if description := v.node.Get("description"); description != nil {
			b.SetExpr("description", translate.Escape(description.Text(), true))
		}
		if v.inlined {
			c.Remark(translate.Info, b, v.node, "some uses of %q were replaced by its value, so -var changes only the others", name)
		}
		c.ReportLeftovers(b, v.node)
	}
	return blocks
}
