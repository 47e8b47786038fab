package jobspec

import (
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/zclconf/go-cty/cty"

	"github.com/berthd/berth/jobspec/internal/syntax"
)

// Evaluator evaluates HCL expressions outside a job spec, with the functions and limits of job
// specs. MaxWork applies to all of its evaluations together.
type Evaluator struct{ inner *syntax.Evaluator }

// NewEvaluator returns an Evaluator whose file functions read relative to dir, or fail if dir is empty.
func NewEvaluator(dir string) *Evaluator { return &Evaluator{syntax.NewEvaluator(dir)} }

// Eval returns the value of expr. It rewrites expr in place, so the caller must not use expr
// afterwards, except in another call to Eval.
func (e *Evaluator) Eval(expr hclsyntax.Expression, variables map[string]cty.Value) (cty.Value, error) {
	return e.inner.Eval(expr, variables)
}

// Functions returns the sorted names of the functions that a spec can call.
func Functions() []string { return syntax.Functions() }

// VariableNames returns the variables that a spec declares. Only HCL specs have variables.
func VariableNames(src []byte, filename string) ([]string, error) {
	found := &syntax.Findings{}
	src, ok := syntax.Text(src, "spec", found)
	if !ok {
		return nil, errorsOf(found, filename, src)
	}
	if detectSyntax(filename, src) != HCL {
		_, err := Parse(src, Options{Filename: filename})
		return nil, err
	}
	body := syntax.ParseHCL(src, filename, found)
	if body == nil {
		return nil, errorsOf(found, filename, src)
	}
	var names []string
	for _, b := range body.Blocks {
		if b.Type == "variable" {
			names = append(names, b.Labels...)
		}
	}
	return names, nil
}
