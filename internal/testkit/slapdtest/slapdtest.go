// Package slapdtest runs OpenLDAP's slapd on loopback, with TLS, for the tests of directory logins.
package slapdtest

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/go-ldap/ldap/v3"

	"github.com/berthd/berth/internal/lib/freeport"
)

// The tree, and the account that may search it but cannot read passwords.
const (
	People         = "ou=people," + suffix
	Groups         = "ou=groups," + suffix
	ReaderDN       = "cn=reader," + suffix
	ReaderPassword = "reader-secret"

	suffix       = "dc=example,dc=test"
	rootPassword = "root-secret"
)

// config refuses every operation without TLS. The classes "user" and "group" have the attributes that Berth reads
// from Active Directory.
const config = `include %[1]s/core.schema
include %[1]s/cosine.schema
include %[1]s/nis.schema
include %[1]s/inetorgperson.schema
attributetype ( 1.3.6.1.4.1.32473.1 NAME 'sshPublicKey' EQUALITY octetStringMatch SYNTAX 1.3.6.1.4.1.1466.115.121.1.40 )
attributetype ( 1.3.6.1.4.1.32473.2 NAME 'objectGUID' EQUALITY octetStringMatch SYNTAX 1.3.6.1.4.1.1466.115.121.1.40 )
attributetype ( 1.3.6.1.4.1.32473.3 NAME 'sAMAccountName' SUP name )
attributetype ( 1.3.6.1.4.1.32473.4 NAME 'userAccountControl' SUP name )
attributetype ( 1.3.6.1.4.1.32473.5 NAME 'accountExpires' SUP name )
attributetype ( 1.3.6.1.4.1.32473.8 NAME 'nsAccountLock' SUP name )
attributetype ( 1.3.6.1.4.1.32473.9 NAME 'objectSid' EQUALITY octetStringMatch SYNTAX 1.3.6.1.4.1.1466.115.121.1.40 )
attributetype ( 1.3.6.1.4.1.32473.10 NAME 'tokenGroups' EQUALITY octetStringMatch SYNTAX 1.3.6.1.4.1.1466.115.121.1.40 )
objectclass ( 1.3.6.1.4.1.32473.11 NAME 'group' SUP top MUST cn MAY ( objectSid $ member ) )
objectclass ( 1.3.6.1.4.1.32473.6 NAME 'user' SUP person MAY ( objectGUID $ sAMAccountName $ userAccountControl $ accountExpires $ tokenGroups ) )
objectclass ( 1.3.6.1.4.1.32473.7 NAME 'computer' SUP user )
TLSCertificateFile %[2]s/cert.pem
TLSCertificateKeyFile %[2]s/key.pem
security tls=1
allow bind_anon_dn
database ldif
directory %[2]s
suffix "` + suffix + `"
rootdn "cn=root,` + suffix + `"
rootpw ` + rootPassword + `
access to attrs=userPassword by anonymous auth by * none
access to * by users read by * none
`

// Server is a directory.
type Server struct {
	// URL uses TLS from the start, and StartTLSURL does not.
	URL, StartTLSURL string
	// RootCAs and CAPEM hold the server's certificate.
	RootCAs *x509.CertPool
	CAPEM   []byte

	t      testing.TB
	dir    string
	prefix string // where the package was unpacked or installed
	cmd    *exec.Cmd
	root   *ldap.Conn
}

// Start serves a tree without users until the test ends, or skips the test.
func Start(t testing.TB) *Server {
	t.Helper()
	program, err := exec.LookPath("slapd")
	if err != nil {
		t.Skip("needs slapd (make directory)")
	}
	s := &Server{t: t, prefix: filepath.Join(filepath.Dir(program), "../.."), dir: t.TempDir(), RootCAs: x509.NewCertPool()}
	s.URL, s.StartTLSURL = s.freeURLs()
	s.certify()
	s.write("slapd.conf", fmt.Appendf(nil, config, filepath.Join(s.prefix, "etc/ldap/schema"), s.dir))
	t.Cleanup(s.Stop)
	s.Resume()
	s.Add(suffix, "objectClass: dcObject", "objectClass: organization", "o: Example", "dc: example")
	s.Add(People, "objectClass: organizationalUnit", "ou: people")
	s.Add(Groups, "objectClass: organizationalUnit", "ou: groups")
	s.Add(ReaderDN, "objectClass: person", "cn: reader", "sn: reader", "userPassword: "+ReaderPassword)
	return s
}

func (s *Server) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *Server) write(name string, data []byte) {
	s.must(os.WriteFile(filepath.Join(s.dir, name), data, 0o600))
}

func (s *Server) freeURLs() (implicit, startTLS string) {
	addresses, err := freeport.Addresses(2)
	s.must(err)
	return "ldaps://" + addresses[0], "ldap://" + addresses[1]
}

func (s *Server) certify() {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	s.must(err)
	template := &x509.Certificate{Subject: pkix.Name{CommonName: "slapd"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	s.must(err)
	private, err := x509.MarshalPKCS8PrivateKey(key)
	s.must(err)
	s.CAPEM = pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	s.RootCAs.AppendCertsFromPEM(s.CAPEM)
	s.write("cert.pem", s.CAPEM)
	s.write("key.pem", pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private}))
}

// Resume starts a stopped server, and waits until it answers.
func (s *Server) Resume() {
	s.cmd = exec.Command("slapd", "-d", "none", "-f", filepath.Join(s.dir, "slapd.conf"), "-h", s.URL+" "+s.StartTLSURL)
	s.cmd.Stderr, s.cmd.SysProcAttr = s.t.Output(), &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	libraries, _ := filepath.Glob(filepath.Join(s.prefix, "usr/lib/*-linux-*"))
	s.cmd.Env = append(os.Environ(), "LD_LIBRARY_PATH="+strings.Join(libraries, ":"))
	s.must(s.cmd.Start())
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(20 * time.Millisecond) {
		conn, err := ldap.DialURL(s.URL, ldap.DialWithTLSConfig(&tls.Config{RootCAs: s.RootCAs}))
		if err == nil || time.Now().After(deadline) {
			s.must(err)
			s.root = conn
			s.must(conn.Bind("cn=root,"+suffix, rootPassword))
			return
		}
	}
}

// Stop kills the server, which keeps its data.
func (s *Server) Stop() {
	if s.root != nil {
		_ = s.root.Close()
	}
	if s.cmd != nil && s.cmd.Process != nil {
		_ = s.cmd.Process.Kill()
		_ = s.cmd.Wait()
	}
	s.root, s.cmd = nil, nil
}

// Add adds an entry. Each attribute is "NAME: VALUE".
func (s *Server) Add(dn string, attributes ...string) {
	s.t.Helper()
	values := map[string][]string{}
	for _, attribute := range attributes {
		name, value, _ := strings.Cut(attribute, ": ")
		values[name] = append(values[name], value)
	}
	request := ldap.NewAddRequest(dn, nil)
	for name := range values {
		request.Attribute(name, values[name])
	}
	s.must(s.root.Add(request))
}

// AddPerson adds a user whose password is the name and "-secret", and returns the DN.
func (s *Server) AddPerson(name string, attributes ...string) string {
	s.t.Helper()
	dn := "uid=" + name + "," + People
	s.Add(dn, append(attributes, "objectClass: inetOrgPerson", "objectClass: extensibleObject", "uid: "+name, "cn: "+name, "sn: "+name, "userPassword: "+name+"-secret")...)
	return dn
}

// Set replaces the values of an attribute.
func (s *Server) Set(dn, attribute string, values ...string) {
	s.t.Helper()
	request := ldap.NewModifyRequest(dn, nil)
	request.Replace(attribute, values)
	s.must(s.root.Modify(request))
}

// Delete deletes an entry.
func (s *Server) Delete(dn string) {
	s.t.Helper()
	s.must(s.root.Del(ldap.NewDelRequest(dn, nil)))
}

// Rename changes the first component of a DN.
func (s *Server) Rename(dn, rdn string) {
	s.t.Helper()
	s.must(s.root.ModifyDN(ldap.NewModifyDNRequest(dn, rdn, true, "")))
}
