package nomad

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/zclconf/go-cty/cty"
	ctyconvert "github.com/zclconf/go-cty/cty/convert"

	"github.com/berthd/berth/internal/workload/convert/translate"
	"github.com/berthd/berth/jobspec"
)

// nomadReader evaluates an HCL2 job file into nodes. Locals, functions and dynamic blocks are
// resolved. An input variable that is used directly stays a variable (see markVariable), and a
// reference such as ${NOMAD_PORT_http} stays text.
type nomadReader struct {
	evaluator *jobspec.Evaluator
	variables map[string]*variable
	locals    map[string]*local
	// references caches the results of Expression.Variables, which does not work on an expression
	// that has been evaluated.
	references map[hclsyntax.Expression][]hcl.Traversal
	// budget is the remaining size of the result, with each value counting as at least valueCost.
	budget int
	depth  int
	// hcl2Error is why the file was read as HCL1, or nil.
	hcl2Error error
	// err is the first error that makes the conversion impossible.
	err error
}

const valueCost = 32

type local struct {
	expr  hclsyntax.Expression
	value cty.Value
	err   error
}

// scope holds the iterators of the enclosing dynamic blocks.
type scope map[string]cty.Value

// readNomad returns the top-level blocks of a job file.
func readNomad(src []byte, opts translate.Options) (*nomadReader, *translate.Node, error) {
	r := &nomadReader{
		evaluator: jobspec.NewEvaluator(opts.Dir), budget: jobspec.MaxWork,
		variables: map[string]*variable{}, locals: map[string]*local{}, references: map[hclsyntax.Expression][]hcl.Traversal{},
	}
	body, err := parseHCL2(src, opts.Filename)
	if err != nil {
		if root := readHCL1(src); root != nil {
			r.hcl2Error = err
			return r, root, nil
		}
		return nil, nil, err
	}
	root := &translate.Node{}
	if err := r.declare(root, body, opts); err != nil {
		return nil, nil, err
	}
	body.Blocks = slices.DeleteFunc(body.Blocks, func(b *hclsyntax.Block) bool {
		return b.Type == "variable" || b.Type == "variables" || b.Type == "locals"
	})
	r.body(root, body, nil)
	return r, root, r.err
}

func parseHCL2(src []byte, filename string) (*hclsyntax.Body, error) {
	// Format enforces the limits on nesting, which protect the recursive parser.
	if _, err := jobspec.Format(src, filename+".hcl"); err != nil {
		var specErrs *jobspec.Errors
		if errors.As(err, &specErrs) {
			err = fmt.Errorf("line %d: %s", max(1, specErrs.Diagnostics[0].Line), specErrs.Diagnostics[0].Summary)
		}
		return nil, err
	}
	file, diags := hclsyntax.ParseConfig(src, filename, hcl.InitialPos)
	if diags.HasErrors() {
		return nil, diags
	}
	return file.Body.(*hclsyntax.Body), nil
}

// spend subtracts the size of v from the budget, and reports whether reading can continue.
func (r *nomadReader) spend(v cty.Value) bool {
	_ = cty.Walk(v, func(_ cty.Path, v cty.Value) (bool, error) {
		if r.budget -= valueCost; v.Type() == cty.String && !v.IsNull() {
			r.budget -= len(v.AsString())
		}
		return r.budget >= 0, nil
	})
	if r.budget < 0 && r.err == nil {
		r.err = errTooLarge
	}
	return r.budget >= 0
}

var errTooLarge = fmt.Errorf("the job's expressions produce more than %d MiB", jobspec.MaxWork>>20)

func (r *nomadReader) body(n *translate.Node, body *hclsyntax.Body, s scope) {
	attributes := slices.SortedFunc(maps.Values(body.Attributes), func(a, b *hclsyntax.Attribute) int {
		return a.SrcRange.Start.Byte - b.SrcRange.Start.Byte
	})
	for _, a := range attributes {
		if v, err := r.value(a.Expr, s); err != nil {
			n.Add(a.Name, "", a.SrcRange.Start.Line).Err = err
		} else {
			n.AddValue(a.Name, a.SrcRange.Start.Line, v)
		}
	}
	for _, b := range body.Blocks {
		switch line := b.TypeRange.Start.Line; {
		case !r.spend(cty.True):
		case b.Type != "dynamic" || len(b.Labels) != 1:
			r.body(n.Add(b.Type, strings.Join(b.Labels, "-"), line), b.Body, s)
		default:
			if err := r.dynamic(n, b, s); err != nil {
				n.Add(b.Labels[0], "", line).Err = err
			}
		}
	}
}

// dynamic expands a dynamic block into n.
func (r *nomadReader) dynamic(n *translate.Node, b *hclsyntax.Block, outer scope) error {
	forEach := b.Body.Attributes["for_each"]
	if forEach == nil || len(b.Body.Blocks) != 1 {
		return errors.New("a dynamic block needs for_each and content")
	}
	items, err := r.value(forEach.Expr, outer)
	if err != nil {
		return err
	}
	if items = r.inlineValue(items); items.IsNull() || !items.CanIterateElements() {
		return errors.New("for_each is not a collection")
	}
	iterator := b.Labels[0]
	if a := b.Body.Attributes["iterator"]; a != nil {
		iterator = hcl.ExprAsKeyword(a.Expr)
	}
	for it := items.ElementIterator(); it.Next() && r.spend(cty.True); {
		key, value := it.Element()
		s := scope{}
		maps.Copy(s, outer)
		s[iterator] = cty.ObjectVal(map[string]cty.Value{"key": key, "value": value})
		header := &translate.Node{}
		if a := b.Body.Attributes["labels"]; a != nil {
			labels, err := r.value(a.Expr, s)
			if err != nil {
				return err
			}
			header.AddValue("labels", 0, r.inlineValue(labels))
		}
		r.body(n.Add(b.Labels[0], strings.Join(header.Texts("labels"), "-"), b.TypeRange.Start.Line), b.Body.Blocks[0].Body, s)
	}
	return nil
}

// value evaluates e, keeping the input variables that it uses directly.
func (r *nomadReader) value(e hclsyntax.Expression, s scope) (v cty.Value, err error) {
	switch e := e.(type) {
	case *hclsyntax.TemplateWrapExpr:
		return r.value(e.Wrapped, s)
	case *hclsyntax.TemplateExpr:
		v, err = r.template(e, s)
	case *hclsyntax.TupleConsExpr:
		items := make([]cty.Value, len(e.Exprs))
		for i := 0; i < len(items) && err == nil; i++ {
			items[i], err = r.value(e.Exprs[i], s)
		}
		if err == nil {
			return cty.TupleVal(items), nil
		}
	case *hclsyntax.ObjectConsExpr:
		return r.object(e, s)
	case *hclsyntax.ScopeTraversalExpr:
		v, err = r.reference(e, s)
	default:
		v, err = r.evaluate(e, s)
	}
	if err == nil && !r.spend(v) {
		err = errTooLarge
	}
	return v, err
}

func (r *nomadReader) text(e hclsyntax.Expression, s scope) (string, error) {
	v, err := r.value(e, s)
	if err != nil {
		return "", err
	}
	if v, err = ctyconvert.Convert(v, cty.String); err != nil || v.IsNull() {
		return "", errors.New("the value is not a string")
	}
	return v.AsString(), nil
}

func (r *nomadReader) template(e *hclsyntax.TemplateExpr, s scope) (cty.Value, error) {
	var b strings.Builder
	for _, part := range e.Parts {
		text, err := r.text(part, s)
		if err != nil {
			return cty.NilVal, err
		}
		b.WriteString(text)
	}
	return cty.StringVal(b.String()), nil
}

func (r *nomadReader) object(e *hclsyntax.ObjectConsExpr, s scope) (cty.Value, error) {
	values := map[string]cty.Value{}
	for _, item := range e.Items {
		key, err := r.text(item.KeyExpr, s)
		if k, ok := item.KeyExpr.(*hclsyntax.ObjectConsKeyExpr); ok && !k.ForceNonLiteral {
			if t, diags := hcl.AbsTraversalForExpr(k.Wrapped); !diags.HasErrors() {
				key, err = strings.Join(translate.Steps(t), "."), nil
			}
		}
		if err != nil {
			return cty.NilVal, err
		}
		if values[r.inline(key)], err = r.value(item.ValueExpr, s); err != nil {
			return cty.NilVal, err
		}
	}
	return cty.ObjectVal(values), nil
}

func (r *nomadReader) reference(e *hclsyntax.ScopeTraversalExpr, s scope) (cty.Value, error) {
	names := translate.Steps(e.Traversal)
	_, isIterator := s[names[0]]
	switch {
	case isIterator:
	case names[0] != "var" && names[0] != "local":
		return cty.StringVal("${" + strings.Join(names, ".") + "}"), nil
	case len(e.Traversal) != 2 || len(names) != 2:
	case names[0] == "local":
		return r.local(names[1])
	case r.variables[names[1]].isSymbolic():
		return cty.StringVal(translate.MarkVariable(names[1])), nil
	}
	return r.evaluate(e, s)
}

func (r *nomadReader) local(name string) (cty.Value, error) {
	l := r.locals[name]
	if l == nil {
		return cty.NilVal, fmt.Errorf("local.%s is not declared", name)
	}
	if l.value == cty.NilVal && l.err == nil {
		l.err = fmt.Errorf("local.%s is circular or nested too deeply", name)
		if r.depth++; r.depth <= jobspec.MaxDepth {
			l.value, l.err = r.value(l.expr, nil)
		}
		r.depth--
	}
	return l.value, l.err
}

// evaluate evaluates e with the values of the variables that it uses.
func (r *nomadReader) evaluate(e hclsyntax.Expression, s scope) (cty.Value, error) {
	if _, ok := r.references[e]; !ok {
		r.references[e] = e.Variables()
	}
	values := nested{}
	for _, t := range r.references[e] {
		names := translate.Steps(t)
		switch iterator, isIterator := s[names[0]]; {
		case isIterator:
			values.set(names[:1], iterator)
		case names[0] == "var" && len(names) > 1:
			v, err := r.variableValue(names[1])
			if err != nil {
				return cty.NilVal, err
			}
			values.set(names[:2], v)
		case names[0] == "local" && len(names) > 1:
			v, err := r.local(names[1])
			if err != nil {
				return cty.NilVal, err
			}
			values.set(names[:2], r.inlineValue(v))
		default:
			values.set(names, cty.StringVal("${"+strings.Join(names, ".")+"}"))
		}
	}
	return r.evaluator.Eval(e, values.values())
}

// nested builds objects from paths. Its values are of type cty.Value or nested.
type nested map[string]any

func (n nested) set(path []string, v cty.Value) {
	for _, name := range path[:len(path)-1] {
		if _, ok := n[name].(nested); !ok {
			n[name] = nested{}
		}
		n = n[name].(nested)
	}
	n[path[len(path)-1]] = v
}

func (n nested) values() map[string]cty.Value {
	values := map[string]cty.Value{}
	for name, v := range n {
		if inner, ok := v.(nested); ok {
			v = cty.ObjectVal(inner.values())
		}
		values[name] = v.(cty.Value)
	}
	return values
}
