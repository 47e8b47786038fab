package consensus

import (
	"log/slog"
	"os"
	"path/filepath"
	"slices"

	"github.com/hashicorp/raft"
)

// PastAddresses returns the Raft addresses that the stopped server in dataDir has had, oldest first,
// as far as its snapshots and log reach back. It returns nothing for stores that it cannot read, which
// New reports.
func PastAddresses(dataDir string, logger *slog.Logger) (addresses []string) {
	if _, err := os.Stat(filepath.Join(dataDir, raftDir)); err != nil {
		return nil
	}
	s, err := openStores(dataDir, logger)
	if err != nil {
		return nil
	}
	defer func() { _ = s.Close() }()
	id, _ := s.Stable.Get(keyServerID)
	add := func(c raft.Configuration) {
		for _, server := range c.Servers {
			if string(server.ID) == string(id) && !slices.Contains(addresses, string(server.Address)) {
				addresses = append(addresses, string(server.Address))
			}
		}
	}
	_ = guard(func() error {
		first, _ := s.Log.FirstIndex()
		last, _ := s.Log.LastIndex()
		snapshots, _ := s.Snapshots.List()
		slices.Reverse(snapshots)
		for _, m := range snapshots {
			if m.ConfigurationIndex < first || last == 0 {
				add(m.Configuration)
			}
		}
		for i := max(first, 1); i <= last; i++ {
			var entry raft.Log
			if s.Log.GetLog(i, &entry) == nil && entry.Type == raft.LogConfiguration {
				add(raft.DecodeConfiguration(entry.Data))
			}
		}
		return nil
	})
	return addresses
}
