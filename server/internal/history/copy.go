package history

import (
	"context"
	"time"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/fleet/telemetry"
	"github.com/berthd/berth/server/internal/history/journal"
)

const (
	copyTimeout = 30 * time.Second
	// maxAnswers is how often a server is asked for records that it lacks. It may still be replaying its log.
	maxAnswers = 15
	// followerInterval is how often a follower is asked for its measurements.
	followerInterval = time.Hour
)

// journalReplica copies the gaps of the journal. No server has the records from before an upgrade, so it
// stops asking a server that keeps answering.
func (s *Service) journalReplica() *replica {
	j := s.cfg.Journal
	return &replica{
		name: "history", behind: j.Gapped(), pull: s.copyGaps,
		due:   func(_ Peer, p progress) bool { return p.answers < maxAnswers },
		check: func(now time.Time) []*berthv1.HealthProblem { return problemsOf(j.Status(), j.Config(), now) },
	}
}

// usageReplica copies the archive of measurements, which only the leader adds to.
func usageReplica(store *telemetry.Store) *replica {
	return &replica{
		name: "usage history", behind: store.Behind(),
		pull: func(ctx context.Context, peer Peer) error {
			return store.Pull(ctx, peer.ID, berthv1.NewUsagePeerServiceClient(peer.Conn))
		},
		due:   func(peer Peer, p progress) bool { return peer.Leader || time.Since(p.lastAnswer) >= followerInterval },
		check: func(time.Time) []*berthv1.HealthProblem { return usageProblems(store.ArchiveError()) },
	}
}

// CopyHistory implements berthv1.HistoryPeerServiceServer.
func (s *Service) CopyHistory(_ context.Context, q *berthv1.CopyHistoryRequest) (*berthv1.CopyHistoryResponse, error) {
	j, err := s.synced()
	if err != nil {
		return nil, err
	}
	return j.Export(q)
}

// copyGaps copies all that a peer has of the gaps, newest first.
func (s *Service) copyGaps(ctx context.Context, from Peer) error {
	peer := berthv1.NewHistoryPeerServiceClient(from.Conn)
	for _, gap := range s.cfg.Journal.Status().Spans.Gaps() {
		for gap.First <= gap.Last {
			copied, err := s.copyPage(ctx, peer, gap)
			if err != nil {
				return err
			}
			if copied == nil {
				break
			}
			gap.Last = copied.GetFirst() - 1
		}
	}
	return nil
}

func (s *Service) copyPage(ctx context.Context, peer berthv1.HistoryPeerServiceClient, gap journal.Span) (*berthv1.HistorySpan, error) {
	ctx, cancel := context.WithTimeout(ctx, copyTimeout)
	defer cancel()
	page, err := peer.CopyHistory(ctx, &berthv1.CopyHistoryRequest{First: gap.First, Last: gap.Last, ClusterId: s.Store.ClusterID()})
	if problem.Is(err, problem.Unsupported) { // the peer keeps no history
		return nil, nil
	} else if err != nil || page.GetSpan() == nil {
		return nil, err
	}
	return page.GetSpan(), s.cfg.Journal.Import(gap, page)
}
