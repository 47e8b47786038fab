//go:build !linux

package streamio

// GrowPipe does nothing, because only Linux can resize a pipe.
func GrowPipe(any, int) {}
