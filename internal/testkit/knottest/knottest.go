// Package knottest runs Knot DNS as the authoritative server of one zone. It listens on port 53, so a test needs its
// own network namespace.
package knottest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/miekg/dns"
)

// The zone, and the HMAC-SHA256 key that may update its TXT records.
const (
	Zone      = "example.test"
	KeyName   = "berth"
	KeySecret = "b25seS1mb3ItdGVzdHMtb25seS1mb3ItdGVzdHMtISE="
)

const config = `server:
  rundir: %[1]s
  listen: %[2]s@53
  udp-workers: 1
  tcp-workers: 1
  background-workers: 1
log:
  - target: stderr
    any: warning
database:
  storage: %[1]s
key:
  - id: %[4]s
    algorithm: hmac-sha256
    secret: %[5]s
acl:
  - id: challenges
    key: %[4]s
    action: update
    update-type: TXT
zone:
  - domain: %[3]s
    file: %[1]s/zone
    acl: challenges
`

// Start serves the zone at an IPv4 address until the test ends, or skips the test. records are further lines of the
// zone file.
func Start(t testing.TB, address, records string) {
	t.Helper()
	if _, err := exec.LookPath("knotd"); err != nil {
		t.Skip("needs knotd (make haproxy)")
	}
	dir := t.TempDir()
	for name, text := range map[string]string{
		"knot.conf": fmt.Sprintf(config, dir, address, Zone, KeyName, KeySecret),
		"zone":      fmt.Sprintf("$TTL 1\n@ SOA ns ops 1 60 60 600 1\n@ NS ns\n@ TXT loaded\nns A %s\n%s\n", address, records),
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	cmd := exec.Command("knotd", "-c", "knot.conf", "-s", "knot.sock")
	cmd.Dir, cmd.Stderr, cmd.SysProcAttr = dir, t.Output(), &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	for deadline := time.Now().Add(time.Minute); TXT(address, Zone) != "[loaded]"; time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("knotd has not loaded its zone")
		}
	}
}

// TXT returns the sorted values of a name's TXT records, such as "[a b]", or the text of an error.
func TXT(address, name string) string {
	client := &dns.Client{Net: "tcp", Timeout: 30 * time.Second}
	answer, _, err := client.Exchange(new(dns.Msg).SetQuestion(dns.Fqdn(name), dns.TypeTXT), address+":53")
	if err != nil {
		return err.Error()
	}
	var values []string
	for _, rr := range answer.Answer {
		if record, ok := rr.(*dns.TXT); ok {
			values = append(values, record.Txt...)
		}
	}
	slices.Sort(values)
	return fmt.Sprint(values)
}
