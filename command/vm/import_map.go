package vm

import (
	"errors"
	"maps"
	"slices"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/zclconf/go-cty/cty"

	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/lib/smallfile"
	"github.com/berthd/berth/internal/vm/vmdef"
	"github.com/berthd/berth/internal/vm/vmimport"
	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
)

// readImportMap adds the entries of an HCL file to a mapping.
func readImportMap(m *vmimport.Mapping, path string) error {
	invalid := func(format string, args ...any) error { return problem.New(problem.Invalid, "-map", format, args...) }
	data, err := smallfile.Read(path, smallfile.MaxText)
	if err != nil {
		return invalid("cannot read %s: %w", path, ui.PathCause(err))
	}
	text, err := vmdef.Decode(data)
	if err != nil {
		return err
	}
	_, err = jobspec.Format([]byte(text), "map.hcl") // it limits the nesting, which protects the recursive parser
	if found, ok := errors.AsType[*jobspec.Errors](err); ok {
		return invalid("%s:%d: %s", path, max(1, found.Diagnostics[0].Line), found.Diagnostics[0].Summary)
	}
	file, diagnostics := hclsyntax.ParseConfig([]byte(text), path, hcl.InitialPos)
	if diagnostics.HasErrors() {
		return invalid("%s", diagnostics)
	}
	attributes, diagnostics := file.Body.JustAttributes()
	if diagnostics.HasErrors() {
		return invalid("%s", diagnostics)
	}
	for _, kind := range slices.Sorted(maps.Keys(attributes)) {
		entries, diagnostics := hcl.ExprMap(attributes[kind].Expr)
		if diagnostics.HasErrors() {
			return invalid("%s", diagnostics)
		}
		for _, e := range entries {
			key, _ := e.Key.Value(nil) // the result of an error is not a string
			value, _ := e.Value.Value(nil)
			if slices.ContainsFunc([]cty.Value{key, value}, func(v cty.Value) bool { return v.Type() != cty.String || !v.IsKnown() || v.IsNull() }) {
				return invalid(`%s: an entry must have the form "SOURCE" = "TARGET"`, e.Key.Range())
			}
			if err := m.Set(kind, key.AsString(), value.AsString()); err != nil {
				return invalid("%s: %s", e.Key.Range(), err)
			}
		}
	}
	return nil
}
