package consensus

import (
	"time"

	"github.com/hashicorp/raft"
)

// pipeline replicates entries to a follower, and closes if a send times out. hashicorp/raft stops
// reading responses at the first rejection but may send once more, and that send blocks the code
// that would close the pipeline. The follower would then get heartbeats but no entries, and this
// server could not shut down.
type pipeline struct {
	raft.AppendPipeline
	// responseTimeout is the follower's response timeout, which no healthy send exceeds.
	responseTimeout time.Duration
}

// AppendEntries implements raft.AppendPipeline.
func (p pipeline) AppendEntries(req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	timer := time.AfterFunc(p.responseTimeout, func() { _ = p.Close() }) // the send then fails
	defer timer.Stop()
	return p.AppendPipeline.AppendEntries(req, resp)
}
