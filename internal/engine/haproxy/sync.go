package haproxy

import "context"

// Sync makes the newest worker's servers match a configuration with the same ID, and returns the number
// of disabled servers. Servers are never deleted: HAProxy 2.6 may still refer to a deleted one.
func (c Client) Sync(ctx context.Context, config *Config) (disabled int, err error) {
	stats, err := c.Stats(ctx, 0)
	if err != nil {
		return 0, err
	}
	backends := map[string]bool{}
	for _, b := range config.Backends {
		backends[b.Name] = true
		if err := c.setVariable(ctx, b.standbyVariable(), b.hasStandby()); err != nil {
			return 0, err
		}
		if b.isHTTP2() && !b.http1 {
			if err := c.change(ctx, "experimental-mode on; set var %s %s", b.probeVariable(), b.probeList()); err != nil {
				return 0, err
			}
		}
		for _, s := range b.Servers {
			key := Key{b.Name, s.Name}
			stat, exists := stats[key]
			if err := c.enable(ctx, b, s, stat, exists); err != nil {
				return 0, err
			}
			delete(stats, key)
		}
	}
	// Disabling comes last, so that a route whose instances are all replaced never has none.
	for key, stat := range stats {
		if !backends[key.Proxy] || key.Server == BackendRow {
			continue
		}
		if disabled++; stat.Enabled {
			if err := c.change(ctx, "disable server %s/%s", key.Proxy, key.Server); err != nil {
				return 0, err
			}
		}
	}
	return disabled, nil
}

func (c Client) enable(ctx context.Context, b Backend, s Server, stat Stat, exists bool) error {
	if !exists {
		// The answer is a message even on success. If the server is missing, enabling it fails.
		if _, err := c.ask(ctx, AdminSocket, "add server "+b.Name+"/"+b.serverArguments(s)); err != nil {
			return err
		}
		if b.ejectionOptions() != "" && !s.backup {
			if err := c.change(ctx, "enable health %s/%s", b.Name, s.Name); err != nil {
				return err
			}
		}
	} else if stat.Weight != s.Weight {
		if err := c.change(ctx, "set server %s/%s weight %d", b.Name, s.Name, s.Weight); err != nil {
			return err
		}
	}
	if stat.Enabled {
		return nil
	}
	return c.change(ctx, "enable server %s/%s", b.Name, s.Name)
}
