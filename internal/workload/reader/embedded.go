//go:build shim

package reader

import _ "embed"

// embedded is the executable of package program, which the build compiles first.
//
//go:embed program/berth-reader
var embedded string
