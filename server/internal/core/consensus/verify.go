package consensus

import (
	"context"
	"time"

	"github.com/hashicorp/raft"
)

// VerifyLeader confirms with a quorum that this server was the leader at some time during the call.
//
// raft.VerifyLeader alone is not enough for a linearizable read. It counts nonvoters, and responses
// to heartbeats sent before the call, which a paused leader receives after it was replaced.
func (c *Consensus) VerifyLeader(ctx context.Context) error {
	r, err := c.components()
	if err != nil {
		return err
	}
	term, sent := r.raft.CurrentTerm(), r.trans.sent.Load()
	for {
		if err := c.await(ctx, "verifying leadership", func(r *running) raft.Future { return r.raft.VerifyLeader() }); err != nil {
			return err
		}
		confirmed := c.confirmedAfter(r, sent)
		if r.raft.CurrentTerm() != term {
			return c.notLeader()
		}
		if confirmed {
			return nil
		}
		time.Sleep(time.Millisecond)
	}
}

// confirmedAfter reports whether a quorum of voters accepted a request with a sequence number above sent.
func (c *Consensus) confirmedAfter(r *running, sent uint64) bool {
	voters, confirmed := 0, 0
	for _, s := range r.raft.GetConfiguration().Configuration().Servers {
		if s.Suffrage != raft.Voter {
			continue
		}
		voters++
		if p, _ := r.trans.progressOf(s.ID); p.accepted > sent || string(s.ID) == c.conf.ID {
			confirmed++
		}
	}
	return confirmed > voters/2
}
