package state

import berthv1 "github.com/berthd/berth/proto/berth/v1"

// MinFeatureLevel is the level of the last release. Older servers and agents are refused, and a leader raises
// the cluster to this level before it writes anything else. Only code that replays a log sees a lower one.
const MinFeatureLevel = 4

// leveledSnapshotVersion is the format of snapshots above the base feature level. Servers that do
// not check the header's feature level refuse this version.
const leveledSnapshotVersion = 4

// FeatureLevel returns the cluster's feature level, which every server supports.
func (t *tables) FeatureLevel() uint32 { return max(t.featureLevel, berthv1.BaseFeatureLevel) }

// FeatureLevel returns the cluster's feature level, which every server supports.
func (s *Store) FeatureLevel() uint32 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.live.FeatureLevel()
}

// SetFeatureLevel raises the cluster's feature level. It ignores a lower level.
func (tx *Tx) SetFeatureLevel(level uint32) {
	if level > tx.FeatureLevel() {
		tx.featureLevel = level
	}
}

// snapshotVersion returns the oldest snapshot format that can hold the state.
func (t *tables) snapshotVersion() uint32 {
	if t.FeatureLevel() > berthv1.BaseFeatureLevel {
		return leveledSnapshotVersion
	}
	return SnapshotVersion
}
