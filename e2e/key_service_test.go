package e2e

import (
	"os"
	"strconv"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/berthd/berth/internal/testkit/transittest"
)

// cmdKeyService controls a key service: key-service start POLICY_FILE | down | up | rotate
//
// start runs bao or vault if one is installed, and otherwise a mock. It sets KEY_SERVICE to the URL,
// and writes the files transit-token and transit-ca.pem.
func cmdKeyService(ts *testscript.TestScript, _ bool, args []string) {
	c := clusterOf(ts)
	var err error
	switch args[0] {
	case "start":
		if transittest.Program() == "" {
			ts.Logf("neither bao nor vault is installed; using a mock")
			c.keyService, err = transittest.Mock(c.work)
		} else {
			ts.Logf("using %s", transittest.Program())
			c.keyService, err = transittest.Real(c.work, "127.0.0.1:"+strconv.Itoa(takePorts(2)), ts.ReadFile(args[1]))
		}
		ts.Check(err)
		ts.Defer(c.keyService.Close)
		ts.Setenv("KEY_SERVICE", c.keyService.Settings.GetUrl())
		err = os.WriteFile(ts.MkAbs("transit-ca.pem"), []byte(c.keyService.Settings.GetCa()), 0o600)
	case "rotate":
		err = c.keyService.Rotate()
	default:
		c.keyService.Down.Store(args[0] == "down")
	}
	ts.Check(err)
}
