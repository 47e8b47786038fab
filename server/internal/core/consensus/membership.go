package consensus

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/lib/jsonfile"
	"github.com/berthd/berth/problem"
)

// membershipFile records that the server has belonged to a cluster. It is next to the directory
// "raft", so that it remains when an operator moves damaged stores away.
const membershipFile = "membership.json"

// membership is the content of membershipFile.
type membership struct {
	// Servers are the gossip addresses of the other servers.
	Servers []string `json:"servers"`
}

// prepareRejoin keeps a former member without Raft state from bootstrapping a second cluster, and
// gives it the addresses of its first.
func (c *Consensus) prepareRejoin() error {
	var record membership
	former := c.conf.FormerMember && c.conf.BootstrapExpect > 0
	if c.conf.Stores == nil {
		data, err := os.ReadFile(filepath.Join(c.conf.DataDir, membershipFile))
		former = former || !errors.Is(err, fs.ErrNotExist)
		_ = json.Unmarshal(data, &record) // a damaged record still forbids a bootstrap
	}
	if !former {
		return nil
	}
	c.conf.Join = sortedSet(slices.Concat(c.conf.Join, record.Servers))
	if len(c.conf.Join) == 0 && c.conf.BootstrapExpect > 0 {
		return problem.New(problem.Conflict, filepath.Join(c.conf.DataDir, raftDir), "this server has belonged to a cluster, but its Raft state is gone and it knows no other server").
			WithRemedy("to rejoin, set server.join or run `berth cluster join` with a server token; if the cluster is lost, restore a backup into an empty data directory (docs/operate/recovery.md)")
	}
	c.conf.BootstrapExpect = 0
	c.logger.Warn("the Raft state is gone; rejoining the cluster as a new server instead of bootstrapping", "addresses", c.conf.Join)
	return nil
}

// recordMembership keeps membershipFile up to date once the server is part of a cluster.
func (h *housekeeper) recordMembership() {
	c := h.c
	record := membership{Servers: c.storedAddresses()}
	if c.conf.Stores != nil || !formed(h.r.raft) || h.recorded != nil && slices.Equal(h.recorded.Servers, record.Servers) {
		return
	}
	err := jsonfile.Write(filepath.Join(c.conf.DataDir, membershipFile), record, 0o600, atomicfile.SyncDir)
	if err == nil {
		h.recorded = &record
	} else if !h.recordFailed {
		c.logger.Warn("cannot record the cluster membership; retrying", "error", err)
	}
	h.recordFailed = err != nil
}
