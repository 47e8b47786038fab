package e2e

import (
	"fmt"
	"os"
	"os/exec"

	"github.com/rogpeppe/go-internal/testscript"
)

// cmdRegistry runs Debian's docker-registry on loopback until the script ends, and sets
// $REGISTRY to its address: registry
func cmdRegistry(ts *testscript.TestScript, _ bool, _ []string) {
	address, config := fmt.Sprintf("127.0.0.1:%d", takePorts(1)), ts.MkAbs("registry.yml")
	text := fmt.Sprintf("version: 0.1\nhttp: {addr: %q}\nstorage: {filesystem: {rootdirectory: %q}}\n", address, ts.MkAbs("registry"))
	ts.Check(os.WriteFile(config, []byte(text), 0o600))
	cmd := exec.Command("docker-registry", "serve", config)
	ts.Check(cmd.Start())
	ts.Defer(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	ts.Setenv("REGISTRY", address)
	cmdWaitFor(ts, false, []string{"60s", "busybox", "wget", "-Y", "off", "-qO-", "http://" + address + "/v2/"})
}
