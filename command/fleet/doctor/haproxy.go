package doctor

import (
	"context"
	"errors"

	"github.com/berthd/berth/command/config"
	"github.com/berthd/berth/internal/engine/haproxy"
	"github.com/berthd/berth/internal/lib/distro"
)

// checkHAProxy checks that the node can run the replicas of load balancers.
func checkHAProxy(ctx context.Context, cfg *config.Config) []Result {
	const check = "haproxy"
	if !cfg.Agent.Enabled {
		return nil
	}
	path := haproxy.Path()
	version, err := haproxy.Probe(ctx, path)
	switch {
	case errors.Is(err, haproxy.ErrNotInstalled):
		return []Result{{check, Warn, "load balancers cannot run on this node: HAProxy is not installed", distro.Remedy(distro.HAProxy)}}
	case err != nil:
		remedy := "install HAProxy 2.6 or later, with Lua and OpenSSL; " + distro.Remedy(distro.HAProxy)
		return []Result{{check, Warn, "load balancers cannot run on this node: " + err.Error(), remedy}}
	}
	return []Result{pass(check, "version %s, at %s", version, path)}
}
