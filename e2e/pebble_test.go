package e2e

import (
	"net/netip"
	"os"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/berthd/berth/internal/testkit/pebbletest"
)

// cmdPebble starts an ACME CA that sends challenges to the simulated host of a script in
// testdata/netns. It sets ACME_DIRECTORY, and writes acme-server.pem and acme-root.pem: pebble LIFETIME
func cmdPebble(ts *testscript.TestScript, _ bool, args []string) {
	lifetime, err := time.ParseDuration(args[0])
	ts.Check(err)
	ca := pebbletest.Start(clusterOf(ts).t, netip.MustParseAddrPort("192.0.2.10:80"), lifetime)
	ts.Setenv("ACME_DIRECTORY", ca.Directory)
	ts.Check(os.WriteFile(ts.MkAbs("acme-server.pem"), []byte(ca.ServerCA), 0o600))
	ts.Check(os.WriteFile(ts.MkAbs("acme-root.pem"), []byte(ca.Root), 0o600))
}
