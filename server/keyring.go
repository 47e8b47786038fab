package server

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"time"

	"github.com/berthd/berth/internal/security/pki"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/keyring"
)

const fingerprintTimeout = 3 * time.Second

func (s *Server) newKeyring() *keyring.Keyring {
	return keyring.New(keyring.Config{
		Store: s.store, Propose: s.cluster.Propose, CheckServers: s.cluster.checkFingerprints,
		Issuer: s.cfg.IdentityIssuer, Log: s.log.With("part", "keyring"), WrappingKeys: wrappingKeys(s.cfg.Keys),
	})
}

func wrappingKeys(keys *pki.ServerKeys) func() ([][]byte, int) {
	if keys == nil {
		return nil
	}
	return func() ([][]byte, int) { return keys.Derive("keyring") }
}

// CheckKeys returns an error unless the keys decrypt every variable in the state.
func CheckKeys(view *state.View, keys *pki.ServerKeys) error {
	return keyring.New(keyring.Config{WrappingKeys: wrappingKeys(keys)}).CheckRestore(view)
}

// exportKeys returns the content of the key file, or nil if the server has none.
func (s *Server) exportKeys() []byte {
	if s.cfg.Keys == nil {
		return nil
	}
	return s.cfg.Keys.Export()
}

// checkSnapshot returns an error unless the cluster can use the state in a snapshot.
func (s *Server) checkSnapshot(r io.Reader) error {
	restored, err := state.Read(r)
	if err != nil {
		return err
	}
	return cmp.Or(s.cluster.features.checkSnapshot(restored), s.keyring.CheckRestore(restored.View()))
}

// checkFingerprints implements keyring.Config.CheckServers.
func (c *cluster) checkFingerprints(ctx context.Context, want string) error {
	ctx, cancel := context.WithTimeout(ctx, fingerprintTimeout)
	defer cancel()
	peers, err := c.Peers()
	if err != nil {
		return err
	}
	for _, p := range peers {
		if p.ID == c.ID() {
			continue
		}
		peer, err := c.KeyringPeer(p.ID)
		if err != nil {
			return err
		}
		r, err := peer.GetSecretFingerprint(ctx, &berthv1.GetSecretFingerprintRequest{})
		switch name := cmp.Or(p.Name, p.ID); {
		case err != nil:
			return fmt.Errorf("server %s did not answer: %w", name, err)
		case r.GetFingerprint() == "":
			return fmt.Errorf("server %s has no cluster secret", name)
		case r.GetFingerprint() != want:
			return fmt.Errorf("server %s has a different cluster secret", name)
		}
	}
	return nil
}
