package certificates

import (
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// toPKCS7 converts certificates to the form of a .p7b file.
func toPKCS7(t *testing.T, chain string) string {
	file := filepath.Join(t.TempDir(), "chain.pem")
	if err := os.WriteFile(file, []byte(chain), 0o600); err != nil {
		t.Fatal(err)
	}
	out, err := exec.Command("openssl", "crl2pkcs7", "-nocrl", "-certfile", file).Output()
	if errors.Is(err, exec.ErrNotFound) {
		t.Skip("openssl is not installed")
	} else if err != nil {
		t.Fatal(err)
	}
	return string(out)
}

func TestParsePair(t *testing.T) {
	root := newCert(t, "root", nil, nil)
	issuer := newCert(t, "issuer", nil, root)
	leaf := newCert(t, "shop.example.com", nil, issuer)
	cert, chain, key := leaf.certPEM(), leaf.certPEM()+issuer.certPEM()+root.certPEM(), leaf.keyPEM()
	sec1, _ := x509.MarshalECPrivateKey(leaf.key.(*ecdsa.PrivateKey))
	rsaKey, _ := rsa.GenerateKey(rand.Reader, 2048)
	shortKey, _ := rsa.GenerateKey(rand.Reader, 1024)
	withRSA, short := newCert(t, "a", rsaKey, issuer), newCert(t, "a", shortKey, issuer)
	with := func(edit func(*x509.Certificate)) string { return newCert(t, "a", leaf.key, issuer, edit).certPEM() }
	oldIssuer := newCert(t, "issuer", issuer.key, root, func(c *x509.Certificate) { c.NotAfter = time.Now().Add(-time.Second) })
	oldRoot := newCert(t, "old root", shortKey, nil)
	crossSigned := newCert(t, "root", root.key, newCert(t, "legacy", rsaKey, nil), func(c *x509.Certificate) { c.SignatureAlgorithm = x509.SHA1WithRSA })
	weakIssuer := newCert(t, "weak", shortKey, root)
	toBase64 := base64.StdEncoding.EncodeToString
	newlines := func(with, text string) string { return strings.ReplaceAll(text, "\n", with) }
	for name, c := range map[string]struct{ cert, key, want, problem string }{
		"plain":                 {cert: chain, key: key, want: chain},
		"no chain":              {cert: cert, key: key, want: cert},
		"Notepad":               {cert: "\ufeff" + newlines("\r\n", chain), key: "\ufeff" + newlines("\r\n", key), want: chain},
		"indented":              {cert: newlines("\n    ", chain), key: newlines("\n\t", key), want: chain},
		"one line":              {cert: newlines(" ", chain), key: newlines(`\n`, key), want: chain},
		"cat of files":          {cert: strings.TrimSpace(cert) + strings.TrimSpace(issuer.certPEM()) + root.certPEM(), key: key, want: chain},
		"reversed":              {cert: root.certPEM() + issuer.certPEM() + cert, key: key, want: chain},
		"repeated leaf":         {cert: cert + chain, key: key, want: chain},
		"one file":              {cert: "Bag Attributes\n  localKeyID: 01\n" + key + chain, want: chain},
		"openssl ecparam":       {cert: cert, key: encode("EC PARAMETERS", []byte{6, 0}) + encode("EC PRIVATE KEY", sec1), want: cert},
		"PKCS 1":                {cert: withRSA.certPEM(), key: encode("RSA PRIVATE KEY", x509.MarshalPKCS1PrivateKey(rsaKey)), want: withRSA.certPEM()},
		"weak extra root":       {cert: oldRoot.certPEM() + chain, key: key, want: chain},
		"SHA-1 cross-signature": {cert: cert + issuer.certPEM() + crossSigned.certPEM(), key: key, want: cert + issuer.certPEM()},
		"unparsable extra":      {cert: chain + encode("CERTIFICATE", sec1), key: key, want: chain},
		"two issuers":           {cert: cert + oldIssuer.certPEM() + issuer.certPEM(), key: key, want: cert + issuer.certPEM() + oldIssuer.certPEM()},
		"PKCS 7":                {cert: toPKCS7(t, chain), key: key, want: chain},
		"other PKCS 7 label":    {cert: strings.ReplaceAll(toPKCS7(t, chain), " PKCS7", " PKCS #7 SIGNED DATA"), key: key, want: chain},
		"trust settings":        {cert: cert + issuer.certPEM() + encode("TRUSTED CERTIFICATE", []byte(string(root.Raw)+"\x30\x00")), key: key, want: chain},
		"damaged extra":         {cert: chain + strings.Replace(oldRoot.certPEM(), "\n", "\n!", 1), key: key, want: chain},
		"with its request":      {cert: chain, key: key + encode("NEW CERTIFICATE REQUEST", sec1), want: chain},
		"from a web page":       {cert: newlines("\u00a0\u200b\n", chain), key: key, want: chain},
		"DER in base64":         {cert: toBase64(leaf.Raw), key: toBase64(sec1), want: cert},
		"PEM in base64":         {cert: toBase64([]byte(chain)), key: toBase64([]byte(key)), want: chain},
		"unparsable issuer":     {cert: cert + encode("CERTIFICATE", sec1), key: key, problem: "certificate 2 is invalid"},
		"weak issuer":           {cert: newCert(t, "a", leaf.key, weakIssuer).certPEM() + weakIssuer.certPEM(), key: key, problem: "1024 bits"},
		"other key":             {cert: cert, key: root.keyPEM(), problem: "does not match"},
		"other chain":           {cert: cert + newCert(t, "issuer", nil, root).certPEM(), key: key, problem: "chain does not belong"},
		"file name":             {cert: "cert.pem", key: key, problem: "cert=@FILE"},
		"no key":                {cert: cert, problem: "key=@FILE"},
		"truncated":             {cert: chain[:len(chain)-60], key: key, problem: "truncated"},
		"damaged":               {cert: cert, key: key[:60] + "!" + key[60:], problem: "damaged"},
		"passphrase":            {cert: cert, key: encode("ENCRYPTED PRIVATE KEY", sec1), problem: "passphrase"},
		"legacy passphrase":     {cert: cert, key: strings.Replace(key, "\n", "\nProc-Type: 4,ENCRYPTED\n", 1), problem: "passphrase"},
		"request":               {cert: encode("CERTIFICATE REQUEST", sec1), key: key, problem: "certificate request"},
		"short key":             {cert: short.certPEM(), key: short.keyPEM(), problem: "1024 bits"},
		"expired":               {cert: with(func(c *x509.Certificate) { c.NotAfter = time.Now().Add(-time.Second) }), key: key, problem: "the certificate expired"},
		"early":                 {cert: with(func(c *x509.Certificate) { c.NotBefore = time.Now().Add(time.Hour) }), key: key, problem: "not valid before"},
		"expired issuer":        {cert: cert + oldIssuer.certPEM(), key: key, problem: `issuer "CN=issuer" expired`},
		"for clients":           {cert: with(func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth} }), key: key, problem: "serverAuth"},
	} {
		p, err := parsePair(c.cert, c.key)
		if err == nil {
			err = p.checkTime(time.Now())
		}
		if err != nil || c.problem != "" {
			if err == nil || c.problem == "" || !strings.Contains(err.Error(), c.problem) {
				t.Errorf("%s: got the error %v, want %q", name, err, c.problem)
			}
			continue
		}
		items, _ := p.items()
		if _, err := tls.X509KeyPair([]byte(items[itemCert]), []byte(items[itemKey])); err != nil || items[itemCert] != c.want {
			t.Errorf("%s: got %v and the chain\n%s", name, err, items[itemCert])
		}
	}
}

// Whatever parsePair accepts, package tls loads.
func FuzzParsePair(f *testing.F) {
	root := newCert(f, "root", nil, nil)
	leaf := newCert(f, "a", nil, root)
	f.Add(root.certPEM()+leaf.certPEM(), leaf.keyPEM())
	f.Fuzz(func(t *testing.T, cert, key string) {
		p, err := parsePair(cert, key)
		if err != nil {
			return
		}
		items, err := p.items()
		if err == nil {
			_, err = tls.X509KeyPair([]byte(items[itemCert]), []byte(items[itemKey]))
		}
		if err != nil {
			t.Fatal(err)
		}
	})
}
