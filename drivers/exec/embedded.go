//go:build shim

package exec

import _ "embed"

// embedded is the executable of package program, which the build compiles first.
//
//go:embed program/berth-shim
var embedded string
