package resource_test

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/security/pki/certs"
)

func TestParseAuthorities(t *testing.T) {
	key, err := certs.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	named := func(name string) x509.Certificate {
		return x509.Certificate{Subject: pkix.Name{CommonName: name}, NotAfter: time.Now().Add(time.Hour)}
	}
	root, err := certs.Root(named("root"), key)
	if err != nil {
		t.Fatal(err)
	}
	issued, err := certs.Issuer{Cert: root, Key: key}.Leaf(named("alice"), key.Public())
	if err != nil {
		t.Fatal(err)
	}
	ca, leaf := string(certs.PEM(root)), string(certs.PEM(issued))
	for text, want := range map[string]string{
		"\ufeff" + strings.TrimSpace(ca) + "\ufeff" + ca: "2 <nil>",
		strings.ReplaceAll(leaf+ca, "\n", "\r\n  "):      "2 <nil>",
		leaf:                                  `0 "CN=alice" is not a CA; its issuer is "CN=root"`,
		ca + ca[:100]:                         "0 the text is not valid PEM",
		ca + strings.Replace(ca, "M", "!", 1): "0 certificate 2 is damaged",
	} {
		got, err := resource.ParseAuthorities(text)
		if result := fmt.Sprint(len(got), err); !strings.HasPrefix(result, want) {
			t.Errorf("%q: %s, want %s", text, result, want)
		}
	}
}
