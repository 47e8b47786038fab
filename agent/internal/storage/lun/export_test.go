package lun

import (
	"bytes"
	"fmt"
	"os"
	"slices"
	"testing"
)

// The agents of the crash tests inherit the simulated directories.
const sysEnv, devEnv = "BERTH_TEST_LUN_SYS", "BERTH_TEST_LUN_DEV"

// InheritArray selects the array of the parent process, if it has one.
func InheritArray() {
	if os.Getenv(sysEnv) != "" {
		sysDir, devDir = os.Getenv(sysEnv), os.Getenv(devEnv)
	}
}

// SimulateArray makes New find LUNs of the given sizes, and returns their WWIDs.
func SimulateArray(t *testing.T, sizesMiB ...int64) []string {
	return simulate(t, newArray(t, sizesMiB...))
}

// SimulateUsedArray is like SimulateArray, but only the ends of each LUN are zero.
func SimulateUsedArray(t *testing.T, sizesMiB ...int64) []string {
	a := newArray(t, sizesMiB...)
	for i, size := range sizesMiB {
		edge, stale := make([]byte, edgeBytes), bytes.Repeat([]byte{0xee}, int(size<<20)-2*edgeBytes)
		must(t, os.WriteFile(fmt.Sprint(a.dev, "/sd", i), slices.Concat(edge, stale, edge), 0o600))
	}
	return simulate(t, a)
}

func simulate(t *testing.T, a *array) []string {
	t.Setenv(sysEnv, a.sys)
	t.Setenv(devEnv, a.dev)
	InheritArray()
	t.Cleanup(func() { sysDir, devDir = "/sys", "/dev" })
	return a.wwids
}
