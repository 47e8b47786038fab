package ovndb

import (
	"context"
	"slices"
)

// releaseLock frees ovn-northd's lock after a member has died. The caller holds s.mu.
//
// The lock belongs to a connection to the southbound leader. A host that loses power does not close that
// connection, and no change would reach the nodes for up to twice inactivityProbe. The database does not
// report who has the lock, so its leader closes the connections of all clients.
func (s *Service) releaseLock(ctx context.Context) {
	servers, err := s.cfg.Cluster.Servers()
	if err != nil {
		return
	}
	var alive []string
	for _, server := range servers {
		if server.Alive && s.local.GetStatus().GetMembers()[server.ID] != "" {
			alive = append(alive, server.ID)
		}
	}
	if i := slices.IndexFunc(servers, func(server Server) bool { return !server.Alive && slices.Contains(s.alive, server.ID) }); i >= 0 {
		row := s.serves(ctx, southbound)
		if row == nil {
			return // the next pass tries again
		}
		if row["leader"] == true {
			if _, err := s.databaseServer(southbound).Control(ctx, "ovsdb-server/reconnect"); err != nil {
				return
			}
			s.cfg.Log.Info("reconnected the southbound database's clients to release the locks of a dead server", "server", servers[i].Name)
		}
	}
	s.alive = alive
}
