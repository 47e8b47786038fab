package lun

import (
	"os"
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
	a := newArray(t, sizesMiB...)
	t.Setenv(sysEnv, a.sys)
	t.Setenv(devEnv, a.dev)
	InheritArray()
	t.Cleanup(func() { sysDir, devDir = "/sys", "/dev" })
	return a.wwids
}
