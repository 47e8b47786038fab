//go:build !shim

package exec

// embedded is empty in a plain `go build` or `go test`.
const embedded = ""
