package config

import (
	"fmt"
	"reflect"
	"slices"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/zclconf/go-cty/cty"
)

// isLiteral reports whether an expression is a literal. Other expressions are rejected, because
// their evaluation time is unbounded.
func isLiteral(e hclsyntax.Expression) bool {
	all := func(list []hclsyntax.Expression) bool {
		return !slices.ContainsFunc(list, func(e hclsyntax.Expression) bool { return !isLiteral(e) })
	}
	switch e := e.(type) {
	case *hclsyntax.LiteralValueExpr:
		return true
	case *hclsyntax.TemplateExpr:
		return !slices.ContainsFunc(e.Parts, func(part hclsyntax.Expression) bool {
			_, ok := part.(*hclsyntax.LiteralValueExpr)
			return !ok
		})
	case *hclsyntax.UnaryOpExpr:
		return isLiteral(e.Val)
	case *hclsyntax.TupleConsExpr:
		return all(e.Exprs)
	case *hclsyntax.ObjectConsExpr:
		for _, item := range e.Items {
			key, ok := item.KeyExpr.(*hclsyntax.ObjectConsKeyExpr)
			if !ok || hcl.ExprAsKeyword(key.Wrapped) == "" && !isLiteral(key.Wrapped) || !isLiteral(item.ValueExpr) {
				return false
			}
		}
		return true
	}
	return false
}

// setValue sets an attribute from an HCL value of the matching type.
func (f *field) setValue(v cty.Value) *valueError {
	mistyped := func(want string) *valueError {
		return &valueError{fmt.Sprintf("expected %s, got %s", want, describeType(v.Type())), ""}
	}
	kind, t := f.value.Kind(), v.Type()
	switch {
	case f.value.Type() == durationType, f.value.Type() == sizeType, kind == reflect.String:
		if t != cty.String {
			return mistyped("a quoted string")
		}
		return f.setString(v.AsString())
	case kind == reflect.Int:
		n, exact := toInt(v)
		if t != cty.Number || !exact {
			return mistyped("an integer")
		}
		return f.setInt(n)
	case kind == reflect.Bool:
		if t != cty.Bool {
			return mistyped("true or false")
		}
		f.value.SetBool(v.True())
		return nil
	case kind == reflect.Map:
		return f.setObject(v, mistyped)
	}
	return f.setTuple(v, mistyped)
}

func (f *field) setTuple(v cty.Value, mistyped func(string) *valueError) *valueError {
	if !v.Type().IsTupleType() {
		return mistyped("a list in brackets")
	}
	numbers := f.value.Type().Elem().Kind() == reflect.Int
	parts := []string{} // an empty list differs from an unset one
	for _, item := range v.AsValueSlice() {
		n, exact := toInt(item)
		switch {
		case numbers && exact:
			parts = append(parts, fmt.Sprint(n))
		case !numbers && item.Type() == cty.String && !item.IsNull():
			parts = append(parts, item.AsString())
		case numbers:
			return &valueError{"every item must be an integer", ""}
		default:
			return &valueError{"every item must be a quoted string", ""}
		}
	}
	return f.setList(parts)
}

func (f *field) setObject(v cty.Value, mistyped func(string) *valueError) *valueError {
	if !v.Type().IsObjectType() {
		return mistyped("a map such as { key = \"value\" }")
	}
	m := map[string]string{}
	for key, item := range v.AsValueMap() {
		if item.Type() != cty.String || item.IsNull() {
			return &valueError{fmt.Sprintf("the value of %q must be a quoted string", key), ""}
		}
		m[key] = item.AsString()
	}
	f.value.Set(reflect.ValueOf(m))
	return nil
}

// toInt converts v to an integer, if it is one.
func toInt(v cty.Value) (int64, bool) {
	if v.Type() != cty.Number || v.IsNull() || !v.IsKnown() {
		return 0, false
	}
	f := v.AsBigFloat()
	if !f.IsInt() {
		return 0, false
	}
	n, accuracy := f.Int64()
	return n, accuracy == 0
}

func describeType(t cty.Type) string {
	switch {
	case t == cty.String:
		return "a string"
	case t == cty.Number:
		return "a number"
	case t == cty.Bool:
		return "a boolean"
	case t.IsTupleType():
		return "a list"
	case t.IsObjectType():
		return "a map"
	}
	return "an unsupported value"
}
