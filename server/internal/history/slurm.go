package history

import (
	"cmp"
	"context"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/workload/slurm"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/history/journal"
	"github.com/berthd/berth/server/internal/security/acl"
)

// SlurmJobs visits the finished Slurm jobs that the caller may read, newest first, until visit returns
// false. A server without a history has none.
func (s *Service) SlurmJobs(ctx context.Context, since *timestamppb.Timestamp, visit func(*berthv1.SlurmJobStatus) bool) error {
	if s.cfg.Journal == nil {
		return nil
	}
	r, _ := s.reader(ctx, "")
	// Each accepted record ends a page of one, so accept only the last.
	q := &berthv1.ListFinishedJobsRequest{Since: since, PageSize: 1}
	_, _, err := s.page(ctx, journal.Jobs, q, []string{slurm.JobPrefix}, func(record journal.Record) bool {
		f := finishedJob(record)
		for _, element := range f.GetSlurm().GetRecords() { // one that was cancelled while it waited has no time of its own
			element.EndTime = cmp.Or(element.GetEndTime(), f.GetFinishTime())
		}
		return f.GetSlurm() != nil && r.allows(acl.Read, f, record.Revision) && !visit(f.GetSlurm())
	})
	return err
}
