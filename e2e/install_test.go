package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/berthd/berth/internal/testkit/suite"
)

// TestGoInstall runs a job with the programs from `go install`, which lack the embedded exec shim.
func TestGoInstall(t *testing.T) {
	suite.Full(t)
	if why := unable(); why != "" {
		t.Skip(why)
	}
	dir := filepath.Join(root, "gobin")
	cmd := exec.CommandContext(t.Context(), "go", "install", "../cmd/...")
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0", "GOBIN="+dir)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("go install: %v\n%s", err, out)
	}
	params := scriptParams(t)
	params.Dir = "testdata/install"
	params.Setup = func(env *testscript.Env) error {
		env.Setenv("DAEMON", filepath.Join(dir, "berth"))
		return newCluster(env)
	}
	testscript.Run(t, params)
}
