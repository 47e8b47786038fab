package e2e

import (
	"net/netip"
	"os"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/berthd/berth/internal/testkit/knottest"
	"github.com/berthd/berth/internal/testkit/pebbletest"
)

// cmdPebble starts an ACME CA that sends challenges to the simulated host of a script in
// testdata/netns. It sets ACME_DIRECTORY, and writes acme-server.pem and acme-root.pem: pebble LIFETIME [NAMESERVER]
// With the address of a nameserver, it starts package knottest's there, and sets TSIG_SECRET.
func cmdPebble(ts *testscript.TestScript, _ bool, args []string) {
	lifetime, err := time.ParseDuration(args[0])
	ts.Check(err)
	var ca *pebbletest.CA
	if t := clusterOf(ts).t; len(args) > 1 {
		knottest.Start(t, args[1], "")
		ts.Setenv("TSIG_SECRET", knottest.KeySecret)
		ca = pebbletest.StartWithDNS(t, args[1]+":53", 80, lifetime)
	} else {
		ca = pebbletest.Start(t, netip.MustParseAddrPort("192.0.2.10:80"), lifetime)
	}
	ts.Setenv("ACME_DIRECTORY", ca.Directory)
	ts.Check(os.WriteFile(ts.MkAbs("acme-server.pem"), []byte(ca.ServerCA), 0o600))
	ts.Check(os.WriteFile(ts.MkAbs("acme-root.pem"), []byte(ca.Root), 0o600))
}
