package api

import (
	"context"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// logTimesLevel is the feature level at which agents record when output was written.
const logTimesLevel = 3

// checkLogTimes returns an error if a request needs times that the allocation's agent would ignore.
func (s allocService) checkLogTimes(ctx context.Context, q *berthv1.LogsRequest) error {
	if q.GetSince() == nil && !q.GetTimestamps() {
		return nil
	}
	if q.GetSince() != nil && !q.GetSince().IsValid() {
		return problem.New(problem.Invalid, "since", "invalid time")
	}
	_, _, node, err := s.a.backend.Locate(ctx, q.GetAllocId())
	if err == nil && node != nil && node.AgentFeatureLevel() < logTimesLevel {
		return problem.New(problem.Unsupported, "", "the agent of node %s does not record the times of output", node.GetName()).
			WithRemedy("upgrade the agent, or omit -since and -timestamps")
	}
	return err
}
