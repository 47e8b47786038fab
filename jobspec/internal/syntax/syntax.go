// Package syntax reads HCL, JSON and YAML into trees with source positions (package tree). It
// evaluates HCL's variables, locals and functions within fixed limits, and knows no schema: jobs and
// resources share it.
package syntax

import (
	"errors"
	"maps"
	"slices"

	"github.com/berthd/berth/internal/lib/textenc"
	"github.com/berthd/berth/jobspec/internal/tree"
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

// Text returns a file's content as UTF-8 without a byte order mark. It reports false, and adds an error,
// if the file is too large or is not text. noun names the file in that error.
func Text(src []byte, noun string, found *Findings) ([]byte, bool) {
	text, err := textenc.Decode(src)
	if max(len(src), len(text)) > MaxSource {
		found.Add(tree.Pos{}, "", "", "the %s is larger than %d MiB", noun, MaxSource>>20)
		return nil, false
	}
	if bad, ok := errors.AsType[*textenc.Error](err); ok {
		found.Add(tree.Pos{Line: bad.Line, Col: bad.Column}, "", bad.Fix, "%s", bad.Cause)
	}
	return text, err == nil
}
