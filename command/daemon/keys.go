package daemon

import (
	"context"
	"crypto/tls"
	"time"

	"github.com/berthd/berth/agent"
	"github.com/berthd/berth/command/fleet/enroll"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/security/pki"
	"github.com/berthd/berth/problem"
)

// serverKeys returns the keys from `cluster init` or `cluster join`, or nil if none are configured.
// It waits until the key service has unwrapped them.
func (d *daemon) serverKeys(ctx context.Context) (*pki.ServerKeys, error) {
	cfg := d.cfg
	if cfg.Server.KeysFile == "" {
		return nil, nil
	}
	if err := enroll.CheckServerDataDir(cfg); err != nil {
		return nil, err
	}
	if cfg.Server.GossipKey != "" {
		d.log.Warn("server.gossip_key is ignored because server.keys_file is set")
	}
	if cfg.TLS.CertFile != "" && cfg.Auth.Mode == "enforce" {
		d.log.Warn("the tls block is ignored because server.keys_file is set")
	}
	for backoff := delay.Doubling(250*time.Millisecond, 10*time.Second); ; {
		keys, err := pki.LoadServerKeys(cfg.Server.KeysFile)
		if !problem.Is(err, problem.Unavailable) {
			return keys, err
		}
		d.log.Warn("waiting for the key service", "error", err)
		notifySystemd(d.opts.Getenv, "STATUS=Waiting for the key service\nEXTEND_TIMEOUT_USEC=60000000")
		if delay.Sleep(ctx, backoff.NextBackOff()) != nil {
			return nil, ctx.Err()
		}
	}
}

// agentTLS returns the agent's TLS configuration, and its certificate if the cluster renews it.
func (d *daemon) agentTLS() (*tls.Config, agent.Certificate, error) {
	if d.cfg.Agent.KeysFile == "" {
		manual, err := d.clientTLS()
		return manual, nil, err
	}
	file, err := pki.OpenNodeFile(d.cfg.Agent.KeysFile)
	if err != nil {
		return nil, nil, err
	}
	return file.ClientTLS(), file, nil
}
