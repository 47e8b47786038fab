package consensus

import (
	"io"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// hashicorp/raft stops reading responses after a rejection. A send must then fail instead of
// blocking forever.
func TestPipelineClosesWhenResponsesAreUnread(t *testing.T) {
	transport := func() *raft.NetworkTransport {
		n, err := raft.NewTCPTransport("127.0.0.1:0", nil, 2, 10*time.Second, io.Discard)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = n.Close() })
		return n
	}
	leader, follower := transport(), transport()
	go func() {
		for {
			select {
			case rpc := <-follower.Consumer():
				rpc.Respond(&raft.AppendEntriesResponse{}, nil)
			case <-t.Context().Done():
				return
			}
		}
	}()
	here := func(_ raft.ServerID, at raft.ServerAddress) raft.ServerAddress { return at }
	p, err := newTrackingTransport(leader, time.Second, 100*time.Millisecond, here).AppendEntriesPipeline("b", follower.LocalAddr())
	if err != nil {
		t.Fatal(err)
	}
	for err == nil {
		_, err = p.AppendEntries(&raft.AppendEntriesRequest{}, &raft.AppendEntriesResponse{})
	}
}
