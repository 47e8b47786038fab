//go:build !shim

package reader

// embedded is empty, because this build links the libraries.
var embedded string
