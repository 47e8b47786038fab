package pki

import (
	"bytes"
	"crypto/rand"
	"slices"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// The cluster secret is rotated in two steps. The leader first stages the new secret in the key
// file of every server. It then commits a CA that is sealed with that secret, and each server
// switches when it adopts the CA. The secret never enters the log.

const (
	secretBytes = 32
	// maxStaged bounds the secrets that failed rotations leave behind.
	maxStaged = 8
)

// NewSecret returns a random cluster secret.
func NewSecret() []byte {
	secret := make([]byte, secretBytes)
	_, _ = rand.Read(secret) // never fails
	return secret
}

// Stage stores a secret that a later version of the CA may activate.
func (k *ServerKeys) Stage(secret []byte) error {
	if len(secret) != secretBytes {
		return problem.New(problem.Invalid, "secret", "a cluster secret has %d bytes, not %d", secretBytes, len(secret))
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if next := *k.current.Load(); !next.has(secret) {
		staged := next.secrets[next.active+1:]
		next.secrets = slices.Concat(next.secrets[:next.active+1], staged[max(0, len(staged)+1-maxStaged):], [][]byte{secret})
		k.current.Store(&next)
	}
	return k.save()
}

func (s *keySet) has(secret []byte) bool {
	return slices.ContainsFunc(s.secrets, func(known []byte) bool { return bytes.Equal(known, secret) })
}

// open switches to a CA that the active secret or a staged one seals. It drops the secrets that
// were staged earlier than that one.
func (s *keySet) open(state *berthv1.Authority) {
	for i := s.active; i < len(s.secrets); i++ {
		sealer, err := newSealer(s.secrets[i])
		if err != nil {
			continue
		}
		ca, err := openCA(sealer, state)
		if err != nil {
			continue
		}
		if s.ca = ca; i > s.active {
			s.secrets, s.active = slices.Concat(s.secrets[:s.active+1], s.secrets[i:]), s.active+1
		}
		return
	}
}

// Derive returns a 32-byte key for each secret, oldest first, and the index of the active one. The
// keys before it are retired and those after it are staged. The keys are the same on all servers
// and differ by purpose.
func (k *ServerKeys) Derive(purpose string) (keys [][]byte, active int) {
	set := k.current.Load()
	for _, secret := range set.secrets {
		keys = append(keys, derive(secret, purpose))
	}
	return keys, set.active
}

// Succeeds reports whether k has the same cluster secret as old, or had it before a rotation.
func (k *ServerKeys) Succeeds(old *ServerKeys) bool {
	return k.current.Load().has(old.Proto().GetSecret())
}
