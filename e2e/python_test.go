package e2e

import (
	"cmp"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/berthd/berth/internal/testkit/suite"
)

// built returns the absolute path of a file that the Makefile installs, or skips the test.
func built(t *testing.T, name, target string) string {
	t.Helper()
	if why := unable(); why != "" {
		t.Skip(why)
	}
	path, err := filepath.Abs(filepath.Join("..", ".build", name))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(path); err != nil {
		t.Skipf("%s is missing; make %s provides it", path, target)
	}
	return path
}

// runLogged runs a command with additional environment variables, and logs its output.
func runLogged(t *testing.T, env []string, program string, args ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Env = append(os.Environ(), env...)
	cmd.Stdout = t.Output()
	cmd.Stderr = cmd.Stdout
	if err := cmd.Run(); err != nil {
		t.Fatal(err)
	}
}

// TestPythonClient runs python/tests with the installed wheel, next to a secured cluster of one host.
func TestPythonClient(t *testing.T) {
	pytest := built(t, "python/bin/pytest", "python")
	needCloud(t, labPrograms...)
	t.Parallel()
	env := []string{"BERTH_BINARY=" + filepath.Join(bin, "berth"), "CLOUDLAB_HOSTS=1", `CLOUDLAB_CONFIG=server { heartbeat_ttl = "5m" }`}
	runLogged(t, env, "cloudlab/cloudlab", "run", pytest, "../python/tests", "--ignore", "../python/tests/test_install.py")
}

// TestPythonInstall installs the client from its wheel, a source distribution and a git URL.
func TestPythonInstall(t *testing.T) {
	suite.Full(t)
	pytest := built(t, "python/bin/pytest", "python")
	env := []string{"PIP_NO_INDEX=1", "PIP_FIND_LINKS=" + built(t, "python/wheels", "python-wheels")}
	runLogged(t, env, pytest, "../python/tests/test_install.py")
}

// TestSchemathesis sends requests that are generated from the OpenAPI document to an isolated server.
// BERTH_TEST_SEED selects other requests, and BERTH_TEST_ROUNDS their number for each operation.
func TestSchemathesis(t *testing.T) {
	suite.Full(t)
	path := bin + ":" + filepath.Dir(built(t, "python/bin/schemathesis", "schemathesis")) + ":" + os.Getenv("PATH")
	// Requests that violate the schema rarely get past the decoder, so they get fewer examples.
	for mode, examples := range map[string]string{"positive": cmp.Or(os.Getenv("BERTH_TEST_ROUNDS"), "5"), "negative": "1"} {
		t.Run(mode, func(t *testing.T) {
			runLogged(t, []string{"PATH=" + path}, "bash", "testdata/schemathesis/run.sh", t.TempDir(),
				"--mode", mode, "--max-examples", examples, "--seed", cmp.Or(os.Getenv("BERTH_TEST_SEED"), "1"))
		})
	}
}

// TestTorchrun trains with PyTorch on two hosts, and powers one off. The run must resume from its
// checkpoint, and reach the weights of an undisturbed run.
func TestTorchrun(t *testing.T) {
	suite.Release(t)
	prefix := built(t, "tools/pytorch-env", "pytorch")
	t.Setenv("CLOUDLAB_CONFIG", `server { heartbeat_ttl = "30s" }`) // importing PyTorch keeps small hosts busy
	runLabScript(t, "testdata/torchrun/run.sh", prefix)
}
