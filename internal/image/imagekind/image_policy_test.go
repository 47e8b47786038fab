package imagekind

import (
	"strconv"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestImagePolicyValidation(t *testing.T) {
	pem := strconv.Quote("-----BEGIN PUBLIC KEY-----\nMCowBQYDK2VwAyEAGb9ECWmEzf6FQbrBZ9w7lshQhqowtrbLDFw4rXAxZuE=\n-----END PUBLIC KEY-----\n")
	ci := `{"name": "ci", "public_key": ` + pem + `}`
	key := `"keys": [` + ci + `], `
	for _, c := range [][2]string{
		{`"registries": ["localhost", "reg:5000/a/b", "[::1]:5000", "docker.io/library"]`, ""},
		{key + `"vulnerabilities": {"exceptions": [{"id": "CVE-1", "expires": "2001-01-01T00:00:00+01:00"}]}`, ""},
		{``, "no rule"},
		{`"registries": ["nginx"]`, "invalid repository prefix"},
		{`"registries": ["https://a.test"]`, "invalid repository prefix"},
		{`"registries": ["a.test/*"]`, "invalid repository prefix"},
		{`"registries": ["a.test"], "images": ["a.test"]`, "images applies only"},
		{`"registries": ["a.test"], "exempt_drivers": ["container"]`, "cannot be exempt"},
		{`"signature": {}`, "accepts 0 keys"},
		{key + `"signature": {"threshold": 2}`, "needs at least 2"},
		{key + `"sbom": {"keys": ["qa"]}`, `no key "qa"`},
		{key + `"digests": "pin"`, "no rule uses"},
		{`"keys": [` + ci + `, {"name": "qa", "public_key": ` + pem + `}], "signature": {}`, `same as key "ci"`},
		{`"keys": [{"name": "ci", "public_key": "-----BEGIN ENCRYPTED SIGSTORE PRIVATE KEY-----"}], "signature": {}`, "a private key"},
		{`"keys": [{"name": "ci", "public_key": "cosign.pub"}], "signature": {}`, "PEM block"},
		{key + `"vulnerabilities": {"exceptions": [{"id": "CVE-1", "expires": "never"}]}`, "invalid date"},
	} {
		p := &berthv1.ImagePolicy{}
		if err := protojson.Unmarshal([]byte("{"+c[0]+"}"), p); err != nil {
			t.Fatal(err)
		}
		if _, err := ImagePolicy.Check(p); (err == nil) != (c[1] == "") || err != nil && !strings.Contains(err.Error(), c[1]) {
			t.Errorf("%s: got %v, want %q", c[0], err, c[1])
		}
	}
}
