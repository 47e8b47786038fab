package ovn

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/security/pki/certs"
)

// Credentials is the common prefix of the paths of a daemon's TLS files. The daemons reload a file
// when it changes. The key and the certificate share one file, so that they change together.
type Credentials string

// KeyFile returns the path of the private key and the certificate.
func (c Credentials) KeyFile() string { return string(c) + ".pem" }

// CAFile returns the path of the trusted certificates.
func (c Credentials) CAFile() string { return string(c) + "-ca.pem" }

// Args returns the flags that make a program of OVN use the credentials.
func (c Credentials) Args() []string {
	return []string{"--private-key=" + c.KeyFile(), "--certificate=" + c.KeyFile(), "--ca-cert=" + c.CAFile()}
}

// Certificate returns the certificate, or nil if the files are missing or damaged.
func (c Credentials) Certificate() *x509.Certificate {
	pair, err := tls.LoadX509KeyPair(c.KeyFile(), c.KeyFile())
	if ca, _ := os.ReadFile(c.CAFile()); err != nil || !x509.NewCertPool().AppendCertsFromPEM(ca) {
		return nil
	}
	return pair.Leaf
}

// Current reports whether the certificate has the given name, is from the CA with the given ID, and
// is in the first half of its lifetime.
func (c Credentials) Current(name, authority string, now time.Time) bool {
	cert := c.Certificate()
	return cert != nil && cert.Subject.CommonName == name && cert.Issuer.SerialNumber == authority &&
		now.After(cert.NotBefore) && now.Before(cert.NotBefore.Add(cert.NotAfter.Sub(cert.NotBefore)/2))
}

// Renew replaces the key. sign receives the public key in PKIX DER form, and returns PEM.
func (c Credentials) Renew(sign func(publicKey []byte) (certificate, authorities []byte, err error)) error {
	key, err := certs.NewKey()
	if err != nil {
		return err
	}
	public, _ := x509.MarshalPKIXPublicKey(key.Public()) // P-256 keys are always encoded
	private, _ := certs.KeyPEM(key)
	certificate, authorities, err := sign(public)
	if err != nil {
		return fmt.Errorf("requesting a certificate for OVN: %w", err)
	}
	return c.Write(certificate, private, authorities)
}

// Write stores credentials in PEM form, unless the files already hold them.
func (c Credentials) Write(certificate, key, authorities []byte) error {
	if err := writeChanged(c.CAFile(), authorities); err != nil {
		return err
	}
	return writeChanged(c.KeyFile(), bytes.Join([][]byte{certificate, key}, []byte("\n")))
}

// ShareWith lets a running daemon read the credentials, although it has dropped its privileges.
func (c Credentials) ShareWith(d Daemon) error {
	uid := d.userID()
	if uid <= 0 {
		return nil
	}
	for _, path := range []string{c.CAFile(), c.KeyFile()} {
		var info unix.Stat_t
		if err := unix.Stat(path, &info); err == nil && int(info.Uid) == uid {
			continue
		}
		// The daemon reads a file again only when its modification time has changed.
		if err := errors.Join(os.Chmod(filepath.Dir(path), 0o711), os.Chown(path, uid, -1), os.Chtimes(path, time.Time{}, time.Now())); err != nil {
			return fmt.Errorf("giving %s access to its key: %w", d.Name, err)
		}
	}
	return nil
}

func writeChanged(path string, data []byte) error {
	if old, _ := os.ReadFile(path); bytes.Equal(old, data) {
		return nil
	}
	return atomicfile.Write(path, data, 0o600, atomicfile.SyncFile)
}
