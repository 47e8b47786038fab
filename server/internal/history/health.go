package history

import (
	"context"
	"fmt"
	"sync"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/history/journal"
)

const (
	// A past loss is reported for lossNotice. A gap or a failing pull is reported only after copyGrace.
	lossNotice = 24 * time.Hour
	copyGrace  = 10 * time.Minute
	// checkInterval is how long the other servers' answers are reused.
	checkInterval = 30 * time.Second
	checkTimeout  = time.Second
)

// CheckHistory implements berthv1.HistoryPeerServiceServer.
func (s *Service) CheckHistory(context.Context, *berthv1.CheckHistoryRequest) (*berthv1.CheckHistoryResponse, error) {
	resp := &berthv1.CheckHistoryResponse{}
	for _, r := range s.replicas {
		resp.Problems = append(resp.Problems, r.problems(time.Now())...)
	}
	return resp, nil
}

// usageProblems returns the problems of an archive of measurements with an error, which may be nil.
func usageProblems(err error) []*berthv1.HealthProblem {
	if err == nil {
		return nil
	}
	return []*berthv1.HealthProblem{{Check: "usage", Summary: "cannot save the usage history", Cause: err.Error(), NextStep: "check the server's data directory"}}
}

// problemsOf returns the problems of a journal.
func problemsOf(st journal.Status, cfg journal.Config, now time.Time) (all []*berthv1.HealthProblem) {
	if st.Err != nil {
		all = append(all, &berthv1.HealthProblem{
			Check: "history", Summary: "cannot write its history", Cause: st.Err.Error(),
			NextStep: "free space for " + cfg.Path + ", or repair its disk; the server then copies what it has missed from the others",
		})
	}
	if now.Sub(st.Evicted) < lossNotice {
		all = append(all, &berthv1.HealthProblem{
			Check: "history-size", Summary: "deletes history before its retention ends",
			Cause:    fmt.Sprintf("the history has reached its limit of %d MiB", cfg.MaxSize>>20),
			NextStep: "raise server.history.max_size, or lower server.history.retention",
		})
	}
	gaps := st.Spans.Gaps()
	if st.Damage != nil && now.Sub(st.Damaged) < lossNotice && (len(gaps) > 0 || len(st.Spans) == 0) {
		return append(all, &berthv1.HealthProblem{
			Check: "history-gap", Summary: "has lost its history", Cause: st.Damage.Error(),
			NextStep: "the server copies what the others have; check its disk, and delete " + cfg.Path + ".damaged",
		})
	}
	for _, gap := range gaps {
		if age := now.Sub(time.Unix(0, gap.LastTime)); gap.FirstTime != 0 && age > copyGrace && age < lossNotice {
			format := func(ns int64) string { return time.Unix(0, ns).UTC().Format(time.RFC3339) }
			return append(all, &berthv1.HealthProblem{
				Check: "history-gap", Summary: "lacks a part of the history",
				Cause:    fmt.Sprintf("no reachable server has the records from %s to %s", format(gap.FirstTime), format(gap.LastTime)),
				NextStep: "see berth server list, and start the missing servers",
			})
		}
	}
	return all
}

// findProblems reports the problems of every server's history. The core reports servers that do not answer.
func (s *Service) findProblems(ctx context.Context, r *feature.Report) {
	own, _ := s.CheckHistory(ctx, nil)
	r.Problems = append(r.Problems, aboutServer(s.cfg.Name, own)...)
	s.mu.Lock()
	defer s.mu.Unlock()
	if !r.Within(s.peersAt, checkInterval) {
		s.peersAt, s.peerFound = r.Now, s.checkPeers(ctx)
	}
	r.Problems = append(r.Problems, s.peerFound...)
}

func (s *Service) checkPeers(ctx context.Context) (all []feature.Problem) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, peer := range s.cfg.Peers() {
		wg.Go(func() {
			resp, _ := berthv1.NewHistoryPeerServiceClient(peer.Conn).CheckHistory(ctx, &berthv1.CheckHistoryRequest{})
			mu.Lock()
			defer mu.Unlock()
			all = append(all, aboutServer(peer.Name, resp)...)
		})
	}
	wg.Wait()
	return all
}

func aboutServer(name string, resp *berthv1.CheckHistoryResponse) (all []feature.Problem) {
	for _, p := range resp.GetProblems() {
		all = append(all, feature.Problem{Kind: "server", Name: name, Check: p.GetCheck(), Summary: p.GetSummary(), Cause: p.GetCause(), NextStep: p.GetNextStep()})
	}
	return all
}
