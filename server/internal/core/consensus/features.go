package consensus

import (
	"slices"

	"github.com/hashicorp/raft"
)

// excludeOutdated removes from the view every joining server that is too old to apply the log,
// so that it is never added to the Raft configuration. warned tracks the servers already logged.
func (c *Consensus) excludeOutdated(v view, warned map[string]bool) {
	if c.conf.MinFeatureLevel == nil {
		return
	}
	required := c.conf.MinFeatureLevel()
	for id, m := range v.members {
		level := max(m.FeatureLevel, 1)
		if level >= required || slices.ContainsFunc(v.peers, func(p raft.Server) bool { return string(p.ID) == id }) {
			continue
		}
		delete(v.members, id)
		if m.State == Alive && !warned[id] {
			warned[id] = true
			c.logger.Warn("server is too old to join this cluster; upgrade it", "name", m.Name, "id", id, "feature_level", level, "required", required)
		}
	}
}
