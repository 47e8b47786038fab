package ceph

import (
	"cmp"
	"context"
	"os"
	"path/filepath"

	"github.com/berthd/berth/internal/engine/cephx"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// allowBothCiphers is an option of monmaptool. Without it, a Ceph that knows aes256k refuses the key for volumes.
const allowBothCiphers = "--auth-allowed-ciphers=" + string(cephx.AES+","+cephx.AES256K)

// supportsAES256K reports whether the installed Ceph has that key type. It tries the option,
// because distributions backport security fixes without changing the version.
func supportsAES256K(ctx context.Context) (bool, error) {
	dir, err := os.MkdirTemp("", "berth-monmap")
	if err != nil {
		return false, err
	}
	defer os.RemoveAll(dir)
	create := []string{"--create", "--clobber", filepath.Join(dir, "monmap")}
	if _, err := run(ctx, "monmaptool", append(create, allowBothCiphers)...); err == nil {
		return true, nil
	}
	_, err = run(ctx, "monmaptool", create...) // rules out other causes of the failure
	return false, err
}

// keyTypeOf returns the type of the keys that the cluster's daemons have, or are getting.
func keyTypeOf(m *berthv1.CephMember) cephx.KeyType { return cephx.TypeOf(m.GetKeys()[monitorUser]) }

// checkKeyType returns an error if the installed Ceph cannot use the cluster's keys.
func checkKeyType(ctx context.Context, m *berthv1.CephMember) error {
	if keyTypeOf(m) == cephx.AES {
		return nil
	}
	if supported, err := supportsAES256K(ctx); supported || err != nil {
		return err
	}
	return problem.New(problem.Unsupported, "", "the cluster has keys of type aes256k, which the host's Ceph does not support").
		WithRemedy("install the version of Ceph that the other hosts have")
}

// cipherOptions returns the options of monmaptool for a new cluster. Tickets and later keys get the type
// of the first keys, which every host supports.
func cipherOptions(ctx context.Context, m *berthv1.CephMember) ([]string, error) {
	if supported, err := supportsAES256K(ctx); !supported {
		return nil, err
	}
	keyType := string(keyTypeOf(m))
	return []string{allowBothCiphers, "--auth-preferred-cipher=" + keyType, "--auth-service-cipher=" + keyType}, nil
}

// newKey returns a key of the type that the monitors prefer.
func (c client) newKey(ctx context.Context) (string, error) {
	var monmap struct {
		Preferred struct{ Name cephx.KeyType } `json:"auth_preferred_cipher"`
	}
	if err := c.query(ctx, &monmap, "mon", "dump"); err != nil {
		return "", err
	}
	return cephx.NewKey(cmp.Or(monmap.Preferred.Name, cephx.AES)), nil
}
