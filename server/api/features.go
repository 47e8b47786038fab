package api

import (
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/jobspec"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/fsm"
)

// jobEntryOverhead is the maximum number of bytes that a registration's log entry needs in
// addition to the job.
const jobEntryOverhead = 512

// acceptJob returns the canonical form of a submitted job if the cluster can store it. Validate,
// plan and run share it, so they apply the same limits.
func (a *API) acceptJob(sent *berthv1.Job) (*berthv1.Job, error) {
	job, err := canonical(sent)
	if err != nil || a.checkLevel == nil {
		return job, err
	}
	if proto.Size(job)-proto.Size(job.GetSource())+jobEntryOverhead > fsm.MaxEntry {
		if err := a.checkLevel(fsm.LargeJobRequirement()); err != nil {
			return nil, err
		}
	}
	return job, a.backend.CheckFeatures(job)
}

// maxJobWithSource returns the size in bytes above which a job is stored without its source text.
func (a *API) maxJobWithSource() int {
	if a.store.FeatureLevel() < fsm.LargeJobRequirement().Level {
		return fsm.MaxEntry * 15 / 16
	}
	return jobspec.MaxJob
}
