// Package programtest lets a test binary stand in for berth-tools.
package programtest

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/berthd/berth/internal/lib/program"
	"github.com/berthd/berth/internal/lib/reexec"
)

// RunAsTools is the body of a TestMain. It runs the tests with a link to their binary in PATH, named berth-tools.
// The binary runs the given helper processes.
func RunAsTools(m *testing.M, helpers ...reexec.Process) {
	reexec.Dispatch(helpers...)
	self, err := os.Executable()
	check(err)
	dir, err := os.MkdirTemp("", "berth-tools-")
	check(err)
	defer os.RemoveAll(dir)
	check(os.Symlink(self, filepath.Join(dir, string(program.Tools))))
	check(os.Setenv("PATH", dir+string(filepath.ListSeparator)+os.Getenv("PATH")))
	m.Run()
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
