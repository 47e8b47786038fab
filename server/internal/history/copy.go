package history

import (
	"context"
	"maps"
	"time"

	"github.com/berthd/berth/internal/lib/delay"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/history/journal"
)

const (
	copyTimeout = 30 * time.Second
	// maxCopyDelay is the longest interval between attempts. A server that has the records may be down.
	maxCopyDelay = time.Minute
	// maxAnswers is how often a server is asked for records that it lacks. It may still be replaying its log.
	maxAnswers = 15
)

// CopyHistory implements berthv1.HistoryPeerServiceServer.
func (s *Service) CopyHistory(_ context.Context, q *berthv1.CopyHistoryRequest) (*berthv1.CopyHistoryResponse, error) {
	j, err := s.synced()
	if err != nil {
		return nil, err
	}
	return j.Export(q)
}

// fillGaps copies the records that this server lacks from the others. No server has those from before an upgrade, so
// it stops asking a server that keeps answering, until that has been away or a new gap appears.
func (s *Service) fillGaps(ctx context.Context) {
	retry, answers := delay.Doubling(time.Second, maxCopyDelay), map[string]int{}
	for ctx.Err() == nil {
		var again <-chan time.Time
		if len(s.cfg.Journal.Status().Spans.Gaps()) > 0 {
			s.askPeers(ctx, answers)
			again = time.After(retry.NextBackOff())
		}
		select {
		case <-ctx.Done():
		case <-again:
		case <-s.cfg.Journal.Gapped():
			retry.Reset()
			clear(answers)
		}
	}
}

// askPeers copies from the live servers, and counts their complete answers.
func (s *Service) askPeers(ctx context.Context, answers map[string]int) {
	peers := s.cfg.Peers()
	maps.DeleteFunc(answers, func(name string, _ int) bool { return peers[name] == nil })
	for name, conn := range peers {
		if answers[name] >= maxAnswers {
			continue
		}
		if err := s.copyFrom(ctx, berthv1.NewHistoryPeerServiceClient(conn)); err != nil {
			s.log.Debug("cannot copy the history", "from", name, "error", err)
		} else {
			answers[name]++
		}
	}
}

// copyFrom copies all that a peer has of the gaps, newest first.
func (s *Service) copyFrom(ctx context.Context, peer berthv1.HistoryPeerServiceClient) error {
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
	if err != nil || page.GetSpan() == nil {
		return nil, err
	}
	return page.GetSpan(), s.cfg.Journal.Import(gap, page)
}
