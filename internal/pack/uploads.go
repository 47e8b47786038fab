package pack

import (
	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// markUploads marks the variable that takes an uploaded file: the one that is the overlay of the pack's image.
func (p *Pack) markUploads(variables []*berthv1.PackVariable) {
	file, diagnostics := hclsyntax.ParseConfig(p.files["pack.hcl"], "pack.hcl", hcl.InitialPos)
	if diagnostics.HasErrors() {
		return
	}
	overlay := blockBody(blockBody(file.Body.(*hclsyntax.Body), "pack"), "image").Attributes["overlay"]
	if overlay == nil {
		return
	}
	reference, ok := overlay.Expr.(*hclsyntax.ScopeTraversalExpr)
	if !ok || len(reference.Traversal) != 2 || reference.Traversal.RootName() != "var" {
		return
	}
	attribute, _ := reference.Traversal[1].(hcl.TraverseAttr)
	for _, v := range variables {
		v.File = v.GetName() == attribute.Name
	}
}

// blockBody returns the body of the first block of a type, or an empty body.
func blockBody(parent *hclsyntax.Body, name string) *hclsyntax.Body {
	for _, block := range parent.Blocks {
		if block.Type == name {
			return block.Body
		}
	}
	return &hclsyntax.Body{}
}
