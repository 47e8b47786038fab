package e2e

import (
	"os"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/berthd/berth/internal/testkit/slapdtest"
)

// cmdDirectory starts slapd with the user carol, whose password is "carol-secret", in the group sre.
// It writes the server's CA certificate to ldap-ca.pem, and sets LDAP_URL.
func cmdDirectory(ts *testscript.TestScript, _ bool, _ []string) {
	s := slapdtest.Start(clusterOf(ts).t)
	s.Add("cn=sre,"+slapdtest.Groups, "objectClass: groupOfNames", "cn: sre", "member: "+s.AddPerson("carol"))
	ts.Check(os.WriteFile(ts.MkAbs("ldap-ca.pem"), s.CAPEM, 0o600))
	ts.Setenv("LDAP_URL", s.URL)
}
