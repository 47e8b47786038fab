package bootstrap

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/fleet/enroll"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/security/pki"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const maxJoinTokenBytes = 8 << 10

// joiner runs one `cluster join`.
type joiner struct {
	*cli.App
	token pki.JoinToken
	host  *enroll.Host
	wait  time.Duration
}

// JoinCommand returns `berth cluster join`.
func JoinCommand(a *cli.App) *cobra.Command {
	var f hostFlags
	j := joiner{App: a}
	cmd := a.Leaf("join TOKEN", "",
		"The join token specifies the host's role, the servers' addresses and the CA to trust. If TOKEN is -, it is read from standard input. "+
			"-addr overrides the addresses in the token. The command writes keys and configuration; it does not start the daemon.",
		func(ctx context.Context, args []string) (err error) {
			if j.token, err = readJoinToken(a, args[0]); err != nil {
				return err
			}
			if j.host, err = f.open(j.token.Role, a.Getenv); err != nil {
				return err
			}
			if err := j.host.Prepare(); err != nil {
				return err
			}
			if j.token.Role == pki.RoleServer {
				return j.joinServer(ctx)
			}
			return j.joinAgent(ctx)
		})
	f.register(cmd, pki.RoleServer, pki.RoleAgent)
	cmd.Flags().DurationVar(&j.wait, "wait", 30*time.Second, "`duration` to wait for a server")
	return cmd
}

func readJoinToken(a *cli.App, text string) (pki.JoinToken, error) {
	if text == "-" {
		data, err := io.ReadAll(io.LimitReader(a.In, maxJoinTokenBytes))
		if err != nil {
			return pki.JoinToken{}, err
		}
		text = string(data)
	}
	return pki.ParseJoinToken(strings.TrimSpace(text))
}

// call sends the request, and retries while no server is available.
func (j *joiner) call(ctx context.Context, req *berthv1.JoinClusterRequest) (*berthv1.JoinClusterResponse, error) {
	req.Secret, req.Name = j.token.Encode(), j.host.Config.Name
	for deadline := time.Now().Add(j.wait); ; {
		resp, err := j.callOnce(ctx, req)
		if err == nil && resp.GetRegion() != j.host.Config.Region {
			err = j.host.Set("region", resp.GetRegion())
		}
		if !problem.Is(err, problem.Unavailable) {
			return resp, err
		}
		if time.Now().After(deadline) {
			return nil, problem.From(err).WithRemedy("start the server, open its gRPC port, or pass its address with -addr")
		}
		if delay.Sleep(ctx, 250*time.Millisecond) != nil {
			return nil, ctx.Err()
		}
	}
}

func (j *joiner) callOnce(ctx context.Context, req *berthv1.JoinClusterRequest) (*berthv1.JoinClusterResponse, error) {
	// gRPC flattens handshake errors into text, so keep the original.
	var untrusted atomic.Pointer[error]
	config := j.token.ClientTLS()
	verify := config.VerifyConnection
	config.VerifyConnection = func(state tls.ConnectionState) error {
		err := verify(state)
		untrusted.Store(&err)
		return err
	}
	address := cmp.Or(j.Flags.Address, j.token.Servers)
	if address == "" {
		return nil, problem.New(problem.Invalid, "", "the join token lists no server").WithRemedy("pass one with -addr")
	}
	c, err := client.New(client.Config{Address: address, TLS: config, RetryFor: -1})
	if err != nil {
		return nil, err
	}
	defer c.Close()
	resp, err := c.Cluster.JoinCluster(ctx, req)
	if cause := untrusted.Load(); err != nil && cause != nil && *cause != nil {
		return nil, problem.New(problem.Unauthenticated, address, "%w", *cause)
	}
	return resp, err
}

func (j *joiner) joinAgent(ctx context.Context) error {
	host := j.host
	rejoining, hasRun := host.HasKeys(), host.HasAgentData()
	id, err := host.NodeID()
	if err != nil {
		return err
	}
	keys, err := pki.RequestNodeKeys(func(csr []byte) (*berthv1.IssuedCertificate, error) {
		resp, err := j.call(ctx, &berthv1.JoinClusterRequest{NodeId: id, Csr: csr})
		if err != nil {
			return nil, err
		}
		return resp.GetCertificate(), host.Set("agent.servers", cmp.Or(j.Flags.Address, strings.Join(resp.GetServers(), ",")))
	})
	if err != nil {
		return err
	}
	if err := errors.Join(host.SaveNodeID(id), host.Save(keys.Export())); err != nil {
		return err
	}
	j.Printf("Joined the cluster as node %s (%s).\n", host.Config.Name, ui.ShortID(id))
	if rejoining {
		j.Printf("The previous keys are in %s.old. A running agent reconnects automatically.\n", host.KeysFile())
		return nil
	}
	printNextStep(j.App, host, hasRun)
	return nil
}

func (j *joiner) joinServer(ctx context.Context) error {
	host := j.host
	resp, err := j.call(ctx, &berthv1.JoinClusterRequest{})
	if err != nil {
		return err
	}
	keys, err := pki.OpenServerKeys(resp.GetKeys())
	if err != nil {
		return err
	}
	if old, err := pki.LoadServerKeys(host.KeysFile()); err == nil && !keys.Succeeds(old) {
		return problem.New(problem.Conflict, host.KeysFile(), "this server belongs to another cluster").WithRemedy("choose another -config-dir and -data-dir")
	}
	// A joining server must never bootstrap a new cluster.
	if err := errors.Join(host.Set("server.join", strings.Join(resp.GetServers(), ",")), host.Set("server.bootstrap_expect", "0")); err != nil {
		return err
	}
	// Servers below feature level 3 report no mode. Then only an explicit setting keeps the server open.
	if err := setAuthMode(host, cmp.Or(resp.GetAuthMode(), host.Config.Auth.Mode) == "permissive"); err != nil {
		return err
	}
	if err := host.SaveServer(ctx, keys); err != nil {
		return err
	}
	j.Printf("Joined the cluster as server %s.\n", host.Config.Name)
	printNextStep(j.App, host, host.HasServerData())
	switch {
	case host.Config.Auth.Mode == "permissive":
		j.Note("Warning: the cluster admits calls without credentials. Close it with: berth cluster auth set enforce")
	case resp.GetAuthMode() == "permissive":
		j.Note(`Warning: auth.mode is "enforce" on this server, so the whole cluster will require credentials once it starts.`)
	}
	return nil
}
