// Package pebbletest runs pebble, the test CA of Let's Encrypt, on loopback. Its private DNS server
// resolves every name to one address.
package pebbletest

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/berthd/berth/internal/lib/freeport"
)

// CA is a running pebble.
type CA struct {
	// Directory is the URL of the ACME directory.
	Directory string
	// ServerCA verifies the directory's server, and Root the issued certificates. Both are in PEM form.
	ServerCA, Root string
}

// Start runs a CA until the test ends, or skips the test. The CA sends HTTP-01 challenges to
// challenges, which is an IPv4 address and port, and issues certificates with the given lifetime.
func Start(t testing.TB, challenges netip.AddrPort, lifetime time.Duration) *CA {
	t.Helper()
	addresses := freeAddresses(t, 2)
	run(t, t.TempDir(), "pebble-challtestsrv", "-dns01", addresses[0], "-management", addresses[1], "-defaultIPv4", challenges.Addr().String(), "-defaultIPv6", "",
		"-http01", "", "-https01", "", "-tlsalpn01", "")
	for _, address := range addresses {
		awaitListener(t, address)
	}
	return StartWithDNS(t, addresses[0], challenges.Port(), lifetime)
}

// StartWithDNS is like Start, for a CA that resolves names through a running DNS server.
func StartWithDNS(t testing.TB, dns string, httpPort uint16, lifetime time.Duration) *CA {
	t.Helper()
	dir, addresses := t.TempDir(), freeAddresses(t, 2)
	api, management := addresses[0], addresses[1]
	cert, key := selfSigned(t)
	config, err := json.Marshal(map[string]any{"pebble": map[string]any{
		"listenAddress": api, "managementListenAddress": management, "certificate": "cert.pem", "privateKey": "key.pem",
		"httpPort": httpPort, "tlsPort": httpPort, "certificateValidityPeriod": int(lifetime.Seconds()),
	}})
	must(t, err)
	for name, data := range map[string][]byte{"cert.pem": cert, "key.pem": key, "pebble.json": config} {
		must(t, os.WriteFile(filepath.Join(dir, name), data, 0o600))
	}
	run(t, dir, "pebble", "-config", "pebble.json", "-dnsserver", dns)
	for _, address := range addresses {
		awaitListener(t, address)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(cert)
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true}}
	resp, err := client.Get("https://" + management + "/roots/0")
	must(t, err)
	defer resp.Body.Close()
	root, err := io.ReadAll(resp.Body)
	must(t, err)
	return &CA{Directory: "https://" + api + "/dir", ServerCA: string(cert), Root: string(root)}
}

// Verify returns an error unless the CA issued a chain for a host. The chain may have expired.
func (ca *CA) Verify(chain []*x509.Certificate, host string) error {
	options := x509.VerifyOptions{DNSName: host, Roots: x509.NewCertPool(), Intermediates: x509.NewCertPool(), CurrentTime: chain[0].NotAfter}
	options.Roots.AppendCertsFromPEM([]byte(ca.Root))
	for _, c := range chain[1:] {
		options.Intermediates.AddCert(c)
	}
	_, err := chain[0].Verify(options)
	return err
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func freeAddresses(t testing.TB, n int) []string {
	addresses, err := freeport.Addresses(n)
	must(t, err)
	return addresses
}

func selfSigned(t testing.TB) (certPEM, keyPEM []byte) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(t, err)
	template := &x509.Certificate{IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour)}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	must(t, err)
	der, err := x509.MarshalPKCS8PrivateKey(key)
	must(t, err)
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})
}

func run(t testing.TB, dir, program string, args ...string) {
	if _, err := exec.LookPath(program); err != nil {
		t.Skipf("needs %s (make haproxy)", program)
	}
	cmd := exec.Command(program, args...)
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr = dir, append(os.Environ(), "PEBBLE_VA_NOSLEEP=1"), t.Output(), t.Output()
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	must(t, cmd.Start())
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
}

func awaitListener(t testing.TB, address string) {
	for deadline := time.Now().Add(2 * time.Minute); ; time.Sleep(50 * time.Millisecond) {
		conn, err := net.Dial("tcp", address)
		if err == nil {
			conn.Close()
			return
		}
		if time.Now().After(deadline) {
			t.Fatal(err)
		}
	}
}
