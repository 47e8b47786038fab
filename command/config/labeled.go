package config

import (
	"fmt"
	"reflect"

	"github.com/hashicorp/hcl/v2/hclsyntax"
)

// labelPlaceholder follows the name of a labeled block in the reference.
const labelPlaceholder = ` "NAME"`

// isLabeled reports whether f is a repeated block. Its Go type is a slice of structs whose field
// Name holds the label.
func (f *field) isLabeled() bool {
	return f.value.Kind() == reflect.Slice && f.value.Type().Elem().Kind() == reflect.Struct
}

// labeledBlock adds a block to f, or merges it into the one with that label from an earlier file.
func (p *parser) labeledBlock(b *hclsyntax.Block, f *field, seen map[string]bool) {
	if len(b.Labels) != 1 || b.Labels[0] == "" {
		p.add(b.TypeRange, fmt.Sprintf("block %q needs one label", b.Type), "use "+b.Type+labelPlaceholder+" { ... }")
		return
	}
	key := fmt.Sprintf("%s %q", b.Type, b.Labels[0])
	if seen[key] {
		p.add(b.TypeRange, "duplicate block "+key, "merge the two blocks")
		return
	}
	seen[key] = true
	list := reflect.AppendSlice(reflect.Zero(f.value.Type()), f.value) // a copy, in case the file is rejected
	i := 0
	for i < list.Len() && list.Index(i).FieldByName("Name").String() != b.Labels[0] {
		i++
	}
	if i == list.Len() {
		list = reflect.Append(list, reflect.Zero(list.Type().Elem()))
		list.Index(i).FieldByName("Name").SetString(b.Labels[0])
	}
	p.body(b.Body, list.Index(i), f.path)
	f.value.Set(list)
}
