package jobspec

import _ "embed"

//go:embed examples/short.hcl
var shortExample string

//go:embed examples/full.hcl
var fullExample string

// Example returns an example spec in HCL: a commented one with every field if kind is "full",
// otherwise a short one.
func Example(kind string) string {
	if kind == "full" {
		return fullExample
	}
	return shortExample
}
