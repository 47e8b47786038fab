// Package syntax reads HCL, JSON and YAML into trees with source positions (package tree). It
// evaluates HCL's variables, locals and functions within fixed limits, and knows no schema: jobs and
// resources share it.
package syntax

import (
	"maps"
	"slices"
)

// Limits of the readers. Package jobspec exports and documents them.
const (
	MaxDepth     = 64
	MaxEntries   = 1024
	MaxNodes     = 100_000
	MaxOperators = 10_000
	MaxSource    = 1 << 20
	MaxWork      = 4 << 20
)

// File is a variable file.
type File struct {
	Name string
	Data []byte
}

// Options configures the HCL reader. jobspec.Options describes the fields.
type Options struct {
	Filename, Dir           string
	Variables, EnvVariables map[string]string
	VarFiles                []File
	// Elsewhere holds the variables that other files declare, whose values are not errors.
	Elsewhere map[string]bool
	// Pack is set if the source belongs to a pack.
	Pack *Pack
}

func sortedKeys[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }

// BOM is the UTF-8 byte order mark.
var BOM = []byte("\ufeff")
