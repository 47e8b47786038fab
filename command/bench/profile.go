package bench

import (
	"fmt"
	"os"
	"runtime/pprof"
)

// profile writes a CPU profile of this process to file plus a suffix until stop is called. It does
// nothing if file is empty.
func profile(file, suffix string) (stop func() error, err error) {
	if file == "" {
		return func() error { return nil }, nil
	}
	f, err := os.Create(file + suffix)
	if err != nil {
		return nil, fmt.Errorf("creating the CPU profile: %w", err)
	}
	if err := pprof.StartCPUProfile(f); err != nil {
		_ = f.Close()
		return nil, fmt.Errorf("starting the CPU profile: %w", err)
	}
	return func() error {
		pprof.StopCPUProfile()
		return f.Close()
	}, nil
}

// withSuffix returns the name of a related profile, or "" if file is empty.
func withSuffix(file, suffix string) string {
	if file == "" {
		return ""
	}
	return file + suffix
}
