package agenttest

import (
	"context"
	"errors"
	"path/filepath"

	"github.com/berthd/berth/agent"
	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/agent/internal/storage/local"
	"github.com/berthd/berth/agent/internal/storage/manager"
)

// UseRawDisks makes an agent's pool "local" store raw files, which a simulated VM can read and write. Call it after Connect.
func UseRawDisks(cfg *agent.Config) {
	configure := cfg.ConfigurePools
	cfg.ConfigurePools = func(c *manager.Config) {
		if c.Backends = map[string]func(storage.Pool) storage.Backend{}; configure != nil {
			configure(c)
		}
		root := func(context.Context) (string, error) { return c.DataDir, nil }
		c.Backends["local"] = func(p storage.Pool) storage.Backend {
			return &local.Backend{Root: root, Subdir: filepath.Join("pools", p.Name, p.NodeID), CheckQcow2: onlyRaw, Log: p.Log}
		}
	}
}

func onlyRaw(string) error { return errors.ErrUnsupported }
