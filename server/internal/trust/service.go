package trust

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/pki"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/fsm"
	"github.com/berthd/berth/server/state"
)

// Cluster is the Service's access to the Raft log and the other servers.
type Cluster interface {
	Propose(context.Context, *berthv1.LogEntry) (fsm.Result, error)
	Members() []*berthv1.Member
	Status(context.Context) (*berthv1.GetRaftResponse, error)
}

// Service implements berthv1.ClusterServiceServer. The API calls it on the leader.
type Service struct {
	berthv1.UnimplementedClusterServiceServer

	// Keys is nil if the server is not secured. Every call then fails.
	Keys    *pki.ServerKeys
	Store   *state.Store
	Cluster Cluster
	Log     *slog.Logger
	Region  string
	// CertificateTTL is the lifetime of node certificates; 0 means 90 days.
	CertificateTTL time.Duration
	// Permissive lets any agent token enroll a node that was registered without a certificate.
	Permissive bool

	changingCA sync.Mutex
}

func (s *Service) commit(ctx context.Context, change *berthv1.TrustChanged) error {
	result, err := s.Cluster.Propose(ctx, fsm.NewEntry(time.Now(), func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_TrustChanged{TrustChanged: change}
	}))
	if err != nil {
		return err
	}
	return result.Err
}

// currentCA returns the CA. If the state lacks the CA in the key file, it commits that CA first.
// This happens in a new cluster, and after restoring a snapshot that is older than the CA or from
// another cluster.
func (s *Service) currentCA(ctx context.Context) (*pki.CA, error) {
	s.changingCA.Lock()
	defer s.changingCA.Unlock()
	return s.currentCALocked(ctx)
}

func (s *Service) currentCALocked(ctx context.Context) (*pki.CA, error) {
	if s.Keys == nil {
		return nil, problem.New(problem.Conflict, "", "the cluster has no certificate authority").
			WithRemedy("create one with `berth cluster init`; see docs/secure-cluster.md")
	}
	stored := s.Store.View().Authority()
	_ = s.Keys.Adopt(stored) // Transport.Run logs and retries a failed save
	ca := s.Keys.CA()
	if proto.Equal(stored, ca.State()) {
		return ca, nil
	}
	change := &berthv1.TrustChanged{Authority: ca.State()}
	if stored == nil {
		change.PutToken = s.Keys.FirstToken
	}
	return ca, s.commit(ctx, change)
}

// addresses returns one address of each live server.
func (s *Service) addresses(addressOf func(*berthv1.Member) string) (all []string) {
	for _, m := range s.Cluster.Members() {
		if m.GetState() == "alive" {
			all = append(all, addressOf(m))
		}
	}
	return all
}

// Lead keeps the CA in the replicated state until ctx is canceled. It runs on the leader.
func (s *Service) Lead(ctx context.Context) {
	if s.Keys == nil {
		return
	}
	follow(ctx, s.Store, func() error {
		_, err := s.currentCA(ctx)
		if err != nil && ctx.Err() == nil {
			s.Log.Warn("cannot replicate the CA; retrying", "error", err)
		}
		return err
	})
}

// follow calls reconcile now, after each change of the trust tables, and again after a failure.
func follow(ctx context.Context, store *state.Store, reconcile func() error) {
	for ctx.Err() == nil {
		watch := store.Watch(state.Topic{Table: state.TableTrust})
		var retry <-chan time.Time
		if reconcile() != nil {
			retry = time.After(retryInterval)
		}
		select {
		case <-ctx.Done():
		case <-watch.C:
		case <-retry:
		}
		watch.Close()
	}
}
