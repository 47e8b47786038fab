package syntax

import (
	"bytes"
	"cmp"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/zclconf/go-cty/cty"

	"github.com/berthd/berth/jobspec/internal/tree"
)

// This file keeps the text of the values in variable files, so that the version 1.10 does not become "1.1", nor True "true".

// expectedType returns the variable's declared type, or else the type of its default. It is cty.DynamicPseudoType without either.
func (v *variable) expectedType() cty.Type {
	if v.typ == cty.DynamicPseudoType && v.defaultType != cty.NilType {
		return v.defaultType
	}
	return v.typ
}

// keepSpelling prepares a variable's value from a JSON or YAML file. Like a value from the command line, a single number
// for a variable without a type stays text if it would be printed differently.
func (v *variable) keepSpelling(n *tree.Node) {
	t := v.expectedType()
	if t == cty.DynamicPseudoType && n.Kind == tree.Number && nodeOfCty(ctyOf(n), n.Pos).Text != n.Text {
		t = cty.String
	}
	keepSpelling(n, t)
}

// keepSpelling turns the numbers and booleans in n into strings where t requires strings.
func keepSpelling(n *tree.Node, t cty.Type) {
	if (n.Kind == tree.Number || n.Kind == tree.Bool) && t == cty.String {
		n.Kind, n.Text = tree.String, cmp.Or(n.Spelling, n.Text)
	}
	for i, item := range n.Items {
		keepSpelling(item, itemType(t, i))
	}
	for _, m := range n.Members {
		keepSpelling(m.Value, memberType(t, m.Name))
	}
}

func itemType(t cty.Type, index int) cty.Type {
	switch {
	case t.IsCollectionType():
		return t.ElementType()
	case t.IsTupleType() && index < t.Length():
		return t.TupleElementType(index)
	}
	return cty.DynamicPseudoType
}

func memberType(t cty.Type, name string) cty.Type {
	switch {
	case t.IsMapType():
		return t.ElementType()
	case t.IsObjectType() && t.HasAttribute(name):
		return t.AttributeType(name)
	}
	return cty.DynamicPseudoType
}

// hclSource returns the text to which the ranges of ParseHCL refer. HCL keeps CRLF inside heredocs, where it
// would break scripts. Lines and columns are unaffected.
func hclSource(src []byte) []byte { return bytes.ReplaceAll(src, []byte("\r\n"), []byte("\n")) }

// keepLiterals turns the number literals in e into strings where t requires strings. src is the result of hclSource.
func keepLiterals(e hclsyntax.Expression, t cty.Type, src []byte) {
	switch e := e.(type) {
	case *hclsyntax.LiteralValueExpr:
		if t == cty.String && e.Val.Type() == cty.Number {
			e.Val = cty.StringVal(string(e.SrcRange.SliceBytes(src)))
		}
	case *hclsyntax.TupleConsExpr:
		for i, item := range e.Exprs {
			keepLiterals(item, itemType(t, i), src)
		}
	case *hclsyntax.ObjectConsExpr:
		for _, item := range e.Items {
			keepLiterals(item.ValueExpr, memberType(t, hcl.ExprAsKeyword(item.KeyExpr)), src)
		}
	}
}
