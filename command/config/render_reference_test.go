package config

import (
	_ "embed"
	"fmt"
	"reflect"
	"strings"
)

// Reference renders the configuration schema as Markdown. A test compares it with docs/reference/config.md.
func Reference() string {
	var b strings.Builder
	b.WriteString(referenceHead)
	writeReference(&b, reflect.ValueOf(Default()).Elem(), "", "")
	return b.String()
}

//go:embed reference.md
var referenceHead string

func writeReference(b *strings.Builder, block reflect.Value, path, doc string) {
	if path == "" {
		b.WriteString("\n## Top level\n\n")
	} else {
		fmt.Fprintf(b, "\n## %s\n\n%s\n\n", strings.ReplaceAll(path, ".", " { ")+" { ... }"+strings.Repeat(" }", strings.Count(path, ".")), doc)
	}
	b.WriteString("| Setting | Type | Variable | Description |\n| --- | --- | --- | --- |\n")
	var blocks []field
	for _, f := range fieldsOf(block, path) {
		if f.block || f.isLabeled() {
			blocks = append(blocks, f)
			continue
		}
		text := f.doc
		if f.reload {
			text += " *Reload.*"
		}
		env := "`" + envName(f.path) + "`"
		if strings.Contains(path, labelPlaceholder) {
			env = "none"
		}
		fmt.Fprintf(b, "| `%s` | %s | %s | %s |\n", f.name, typeName(f.value), env, text)
	}
	for _, f := range blocks {
		if f.isLabeled() {
			f.value, f.path = reflect.New(f.value.Type().Elem()).Elem(), f.path+labelPlaceholder
		}
		writeReference(b, f.value, f.path, f.doc)
	}
}

func typeName(v reflect.Value) string {
	switch {
	case v.Type() == durationType:
		return "duration"
	case v.Type() == sizeType:
		return "size"
	case v.Kind() == reflect.Slice && v.Type().Elem().Kind() == reflect.Int:
		return "list of numbers"
	case v.Kind() == reflect.Slice:
		return "list"
	case v.Kind() == reflect.Int:
		return "number"
	}
	return v.Kind().String()
}
