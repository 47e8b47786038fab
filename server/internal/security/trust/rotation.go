package trust

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/security/pki"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// storedPoll is how often the leader asks a server whether it has saved the CA.
	storedPoll = 100 * time.Millisecond
	// maxListed bounds the hosts named in an error.
	maxListed = 10
)

// GetCA implements berthv1.ClusterServiceServer.
func (s *Service) GetCA(ctx context.Context, _ *berthv1.GetCARequest) (*berthv1.CAStatus, error) {
	ca, err := s.currentCA(ctx)
	if err != nil {
		return nil, err
	}
	return s.status(ca), nil
}

func (s *Service) status(ca *pki.CA) *berthv1.CAStatus {
	status := &berthv1.CAStatus{Fingerprint: ca.Fingerprint(), ExpireTime: timestamppb.New(ca.Expires()), Pem: string(ca.PEM()), Rotating: ca.Rotating()}
	status.RevokedServers, status.SecretRotations = ca.State().GetRevokedServers(), ca.State().GetSecretRotations()
	if !ca.Rotating() {
		return status
	}
	for _, c := range certificates(s.Store.View()) {
		expired := c.GetExpireTime() != nil && c.GetExpireTime().AsTime().Before(time.Now())
		if c.GetCa() != status.GetFingerprint() && !c.GetRevoked() && !expired {
			status.PendingNodes = append(status.PendingNodes, c.GetNodeName())
		}
	}
	return status
}

// RotateCA implements berthv1.ClusterServiceServer.
func (s *Service) RotateCA(ctx context.Context, req *berthv1.RotateCARequest) (*berthv1.CAStatus, error) {
	ca, err := s.changeAuthority(ctx, func(ca *pki.CA) (*berthv1.TrustChanged, error) {
		next, err := s.nextAuthority(ctx, ca, req)
		return &berthv1.TrustChanged{Authority: next}, err
	})
	if err != nil {
		return nil, err
	}
	return s.status(ca), nil
}

func errRotating() *problem.Error {
	return problem.New(problem.Conflict, "", "a CA rotation is already in progress").WithRemedy("finish it with `berth cluster ca rotate -finish`")
}

func (s *Service) nextAuthority(ctx context.Context, ca *pki.CA, req *berthv1.RotateCARequest) (*berthv1.Authority, error) {
	switch {
	case req.GetForce() && !req.GetFinish():
		return nil, problem.New(problem.Invalid, "force", "force applies only to finishing a rotation")
	case !req.GetFinish() && ca.Rotating():
		return nil, errRotating()
	case !req.GetFinish():
		return ca.Rotate()
	case !ca.Rotating():
		return nil, problem.New(problem.Conflict, "", "no CA rotation is in progress").WithRemedy("start one with `berth cluster ca rotate`")
	case req.GetForce():
		return ca.FinishRotation(), nil
	}
	return ca.FinishRotation(), s.checkRenewed(ctx, ca)
}

// checkRenewed returns an error if a node or server may still depend on the previous CA.
func (s *Service) checkRenewed(ctx context.Context, ca *pki.CA) error {
	hosts, err := s.failingServers(ctx, func(ctx context.Context, peer berthv1.KeyringPeerServiceClient) error {
		return awaitStored(ctx, peer, ca.State().GetVersion())
	})
	if err != nil {
		return err
	}
	for _, name := range s.status(ca).GetPendingNodes() {
		hosts = append(hosts, "node "+name)
	}
	if len(hosts) == 0 {
		return nil
	}
	if omitted := len(hosts) - maxListed; omitted > 0 {
		hosts = append(hosts[:maxListed], fmt.Sprintf("and %d more", omitted))
	}
	return problem.New(problem.Conflict, "", "retiring the previous CA would lock out %s", strings.Join(hosts, ", ")).
		WithRemedy("wait until they are online and have renewed, remove lost servers with `berth server forget`, or add -force and join them again later")
}

// awaitStored waits until a server's key file holds a version of the CA.
func awaitStored(ctx context.Context, peer berthv1.KeyringPeerServiceClient, version uint64) error {
	for {
		resp, err := peer.GetSecretFingerprint(ctx, &berthv1.GetSecretFingerprintRequest{})
		// Servers below feature level 3 report no version.
		if stored := resp.GetStoredAuthorityVersion(); err != nil || stored == 0 || stored >= version {
			return err
		}
		if deadline, _ := ctx.Deadline(); time.Until(deadline) < peerTimeout/2 {
			return errors.New("has not saved the new CA; see its log")
		}
		delay.Sleep(ctx, storedPoll)
	}
}
