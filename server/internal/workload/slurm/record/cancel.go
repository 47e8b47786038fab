package record

import (
	"strings"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// cancellerLevel is the feature level of SlurmJob.cancelled_by.
const cancellerLevel = 5

// Cluster is the part of the state that WithCanceller reads.
type Cluster interface {
	FeatureLevel() uint32
	User(id string) *berthv1.User
}

// WithCanceller returns the Slurm part of an unfinished job, with the UID of the author who cancels it or one of its
// elements. For other jobs, and while a server is too old for that field, it returns the part as it is.
//
// author is nil if the cluster itself cancels the job, or has no access control. Such a cluster cannot tell its users
// apart, so the submitter is assumed.
func WithCanceller(c Cluster, job *berthv1.Job, author *berthv1.Author) *berthv1.SlurmJob {
	if job.GetSlurm() == nil || job.GetStopped() || job.GetStatus() == berthv1.Job_dead || c.FeatureLevel() < cancellerLevel {
		return job.GetSlurm()
	}
	s := proto.CloneOf(job.GetSlurm())
	switch userID, isUser := strings.CutPrefix(author.GetId(), "user:"); {
	case isUser:
		s.CancelledBy = new(c.User(userID).GetUnix().GetUid())
	case author != nil:
		s.CancelledBy = new(uint32(0))
	case job.GetUnixUser().GetUserId() == "":
		s.CancelledBy = new(job.GetUnixUser().GetUid())
	default:
		s.CancelledBy = nil
	}
	return s
}
