package trust

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/pki"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// maxLag is the number of log entries by which a healthy follower may trail the leader.
	maxLag = 64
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
	s.changingCA.Lock()
	defer s.changingCA.Unlock()
	ca, err := s.currentCALocked(ctx)
	if err != nil {
		return nil, err
	}
	next, err := s.nextAuthority(ctx, ca, req)
	if err != nil {
		return nil, err
	}
	// The lock must be held until the outcome is known, or a retry could commit the same version.
	if err := s.commit(context.WithoutCancel(ctx), &berthv1.TrustChanged{Authority: next}); err != nil {
		return nil, err
	}
	if ca, err = s.currentCALocked(ctx); err != nil {
		return nil, err
	}
	return s.status(ca), nil
}

func (s *Service) nextAuthority(ctx context.Context, ca *pki.CA, req *berthv1.RotateCARequest) (*berthv1.Authority, error) {
	switch {
	case req.GetForce() && !req.GetFinish():
		return nil, problem.New(problem.Invalid, "force", "force applies only to finishing a rotation")
	case !req.GetFinish() && ca.Rotating():
		return nil, problem.New(problem.Conflict, "", "a CA rotation is already in progress").WithRemedy("finish it with `berth cluster ca rotate -finish`")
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
	raft, err := s.Cluster.Status(ctx)
	if err != nil {
		return err
	}
	var hosts []string
	for _, p := range raft.GetPeers() {
		if !p.GetAlive() || p.GetBehind() > maxLag {
			hosts = append(hosts, "server "+cmp.Or(p.GetName(), p.GetId()))
		}
	}
	for _, m := range s.Cluster.Members() { // dead servers are removed from Raft, but may return
		if host := "server " + m.GetName(); m.GetState() == "dead" && !slices.Contains(hosts, host) {
			hosts = append(hosts, host)
		}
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
		WithRemedy("wait until they are online and have renewed, or add -force and join them again later")
}
