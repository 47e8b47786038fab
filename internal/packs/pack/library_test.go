package pack

import (
	"crypto/tls"
	"crypto/x509"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestInclude(t *testing.T) {
	manifest := strings.Replace(testManifest, "# more", `include = ["network", "store"]`, 1)
	p := testPack(t, map[string]string{"pack.hcl": manifest})
	r, err := p.Render(Input{Values: map[string]string{"network": "shop"}})
	if err != nil || r.Effective["network"] != `"shop"` || p.files["files/berth/store.sh"] == nil {
		t.Fatalf("the parts were not added: %v", err)
	}
	p.files["files/berth/store.sh"] = []byte("older")
	if stored, err := New(p.Files()); err != nil || string(stored.files["files/berth/store.sh"]) != "older" {
		t.Errorf("a stored revision did not keep its copy: %v", err)
	}
	for _, part := range []string{"nothing", "..", "tls/.."} {
		_, err := New([]*berthv1.PackFile{{Name: "pack.hcl", Data: []byte(`pack "p" { include = ["` + part + `"] }`)}})
		if err == nil || !strings.Contains(err.Error(), "no part") {
			t.Errorf("%s: got %v", part, err)
		}
	}
}

func TestNestedNulls(t *testing.T) {
	p := testPack(t, map[string]string{"z.hcl": `variable "deep" {
  type    = map(list(object({ a = string })))
  default = {}
}
variable "anything" { default = {} }`})
	for text, want := range map[string]string{
		"zones: [a, null]":          `zones[1] cannot be null`,
		"deep:\n  k:\n":             `deep["k"] cannot be null`,
		"deep:\n  k:\n  - a:\n":     `deep["k"][0]["a"] cannot be null`,
		`anything = { k = [null] }`: `anything["k"][0] cannot be null`,
	} {
		_, err := p.Render(Input{ValueFiles: []*berthv1.PackFile{{Name: "-", Data: []byte(text)}}})
		if err == nil || !strings.Contains(flatten(err), want) {
			t.Errorf("%q: got %v, want %s", text, err, want)
		}
	}
	if _, err := p.Render(Input{Values: map[string]string{"zones": "[null]"}}); err == nil {
		t.Error("-set accepted a null element")
	}
	if _, err := p.Render(Input{Stored: map[string]string{"zones": "[null]"}}); err != nil {
		t.Errorf("a stored value became invalid: %v", err)
	}
}

func TestPostgreSQLRefusesIgnoredParameters(t *testing.T) {
	p, err := Builtin("postgresql")
	if err != nil {
		t.Fatal(err)
	}
	for setting, valid := range map[string]bool{
		`max_connections = 25`: true, `max_connections = 24`: false, `max_connections = "0x40"`: false, `max_wal_senders = 0`: false,
		`max_locks_per_transaction = 10`: false, `wal_keep_size = "1GB"`: true, `wal_keep_size = "8MB"`: false, `wal_level = "logical"`: true,
		`wal_keep_size = "16384kB"`: true, `wal_keep_size = "16383kB"`: false,
		`wal_level = "minimal"`: false, `recovery_min_apply_delay = "1h"`: false, `max_prepared_transactions = 0`: true,
	} {
		_, err := p.Describe(Input{Values: map[string]string{"parameters": "{" + setting + "}"}})
		if (err == nil) != valid {
			t.Errorf("%s: got %v", setting, err)
		}
	}
}

func TestPostgreSQLPackagesMatchTheVersion(t *testing.T) {
	p, err := Builtin("postgresql")
	if err != nil {
		t.Fatal(err)
	}
	for name, valid := range map[string]bool{"postgresql-15-postgis-3": true, "postgresql-plpython3-15": true, "pgtop": true, "postgresql-17-postgis-3": false} {
		if _, err := p.Describe(Input{Values: map[string]string{"packages": `["` + name + `"]`}}); (err == nil) != valid {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

// TestStoreScript lists the questions that store.sh answers with yes in member 1.
func TestStoreScript(t *testing.T) {
	for state, want := range map[string]string{
		"new:::": "may-create may-add", "new::0:": "may-add", "new::1:": "", "ready::0:": "may-add", "ready::0,1,2:": "", "ready::0,11:": "may-add",
		"restoring:a:0:": "restoring", "restoring:a:1:": "", "exporting::0,1:17.a": "exporting", "importing:::17.a": "importing", "importing::0:17.a": "", "": "",
	} {
		dir := t.TempDir()
		if err := os.WriteFile(dir+"/state", []byte(state+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, question := range []string{"may-create", "may-add", "restoring", "exporting", "importing"} {
			cmd := exec.CommandContext(t.Context(), "sh", "library/store/store.sh", question)
			if cmd.Env = append(os.Environ(), "STORE_STATE="+dir+"/state", "TMPDIR="+dir, "BERTH_ALLOC_INDEX=1", "BERTH_JOB_NAME=db"); cmd.Run() == nil {
				got = append(got, question)
			}
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: got %v, want %s", state, got, want)
		}
	}
}

// TestCertificates checks one member's certificate with the CA certificate of another.
func TestCertificates(t *testing.T) {
	if _, err := exec.LookPath("openssl"); err != nil {
		t.Skip("openssl is not installed")
	}
	issue := func(seed string) string {
		dir := t.TempDir()
		cmd := exec.CommandContext(t.Context(), "sh", "library/tls/tls.sh", "/dev/stdin", "DNS:db.shop.berth", "IP:10.0.0.1")
		cmd.Env, cmd.Stdin = append(os.Environ(), "TLS_DIR="+dir), strings.NewReader(seed)
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		return dir
	}
	member := filepath.Join(issue("one"), "member.pem")
	pair, err := tls.LoadX509KeyPair(member, member)
	if err != nil {
		t.Fatal(err)
	}
	for seed, trusted := range map[string]bool{"one": true, "two": false} {
		ca, roots := filepath.Join(issue(seed), "ca.pem"), x509.NewCertPool()
		data, _ := os.ReadFile(ca)
		roots.AppendCertsFromPEM(data)
		_, goErr := pair.Leaf.Verify(x509.VerifyOptions{Roots: roots, DNSName: "db.shop.berth"})
		out, err := exec.CommandContext(t.Context(), "openssl", "verify", "-x509_strict", "-purpose", "sslserver", "-CAfile", ca, member).CombinedOutput()
		if (err == nil) != trusted || (goErr == nil) != trusted {
			t.Errorf("seed %s: Go reports %v, and OpenSSL %s", seed, goErr, out)
		}
	}
}

func TestMariaDBAbandonsATransferWithoutADonor(t *testing.T) {
	for survey, want := range map[string]bool{
		"0 waiting 1 05-ab 14\n1 starting\n2 waiting 2 empty -1":   true,
		"0 waiting 1 05-ab 14\n1 starting\n2 synced":               false,
		"0 missing\n1 starting\n2 waiting 2 05-ab 3":               false,
		"0 waiting 1 empty -1\n1 starting\n2 waiting 2 partial -1": false, // the transfer may be the only copy
	} {
		cmd := exec.CommandContext(t.Context(), "sh", "-c", ". catalogue/mariadb/files/lib.sh && lacks_donor")
		cmd.Stdin = strings.NewReader(survey)
		if out, err := cmd.CombinedOutput(); (err == nil) != want || len(out) > 0 {
			t.Errorf("%q: got %v, %s", survey, err, out)
		}
	}
}
