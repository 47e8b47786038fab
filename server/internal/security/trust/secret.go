package trust

import (
	"context"
	"strings"

	"github.com/berthd/berth/internal/security/pki"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// RotateSecret implements berthv1.ClusterServiceServer. It also replaces the CA and the keyring's
// keys, which the previous secret decrypts.
func (s *Service) RotateSecret(ctx context.Context, _ *berthv1.RotateSecretRequest) (*berthv1.CAStatus, error) {
	if _, err := s.currentCA(ctx); err != nil {
		return nil, err
	}
	ca, err := s.changeAuthority(ctx, func(ca *pki.CA) (*berthv1.TrustChanged, error) {
		if ca.Rotating() {
			return nil, errRotating()
		}
		secret := pki.NewSecret()
		if err := s.stage(ctx, secret); err != nil {
			return nil, err
		}
		next, err := ca.RotateSecret(secret)
		return &berthv1.TrustChanged{Authority: next, DeleteTokens: s.serverTokens()}, err
	})
	if err != nil {
		return nil, err
	}
	s.Log.Info("rotated the cluster secret")
	if err := s.Rewrap(ctx); err != nil {
		s.Log.Warn("cannot encrypt all variables with the new secret yet; the leader will retry", "error", err)
	}
	return s.status(ca), nil
}

// stage stores a secret in the key file of every server.
func (s *Service) stage(ctx context.Context, secret []byte) error {
	failed, err := s.failingServers(ctx, func(ctx context.Context, peer berthv1.KeyringPeerServiceClient) error {
		_, err := peer.StageSecret(ctx, &berthv1.StageSecretRequest{Secret: secret})
		return err
	})
	if err != nil || len(failed) == 0 {
		return err
	}
	return problem.New(problem.Conflict, "", "a new cluster secret would lock out %s", strings.Join(failed, ", ")).
		WithRemedy("repair these servers, or remove lost ones with `berth server forget`")
}

// serverTokens returns the IDs of the join tokens that grant the server keys.
func (s *Service) serverTokens() (ids []string) {
	for t := range s.Store.View().JoinTokens() {
		if t.GetRole() == pki.RoleServer {
			ids = append(ids, t.GetId())
		}
	}
	return ids
}
