package server

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/metadata"

	"github.com/berthd/berth/internal/security/identity"
	"github.com/berthd/berth/internal/security/pki"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/api"
	"github.com/berthd/berth/server/internal/core/consensus"
)

// serverHost is the disk and configuration of a secured server, and its current process.
type serverHost struct {
	*securedServer
	t         *testing.T
	name, dir string
	mode      api.AuthMode
	join      []string
	secret    string // of the admin token
	// edit changes the configuration of the next start. It may be nil.
	edit func(*Config)
	stop func() error
	done chan struct{}
}

// startHosts starts servers as `cluster init` and `cluster join` would, and waits until all vote.
func startHosts(t *testing.T, mode api.AuthMode, names ...string) (hosts []*serverHost) {
	t.Parallel()
	keys, secret := orPanic(pki.NewServerKeys(nil)), ""
	for i, name := range names {
		h := &serverHost{t: t, name: name, dir: t.TempDir(), mode: mode}
		orPanic(0, pki.WriteFile(h.keysFile(), keys.Export()))
		if i == 0 {
			secret = orPanic(identity.IssueAdminToken(h.dataDir(), time.Hour))
		} else {
			h.join = []string{hosts[0].member(hosts[0]).GetGossipAddress()}
		}
		h.secret, hosts = secret, append(hosts, h)
		h.start()
		h.awaitServing()
	}
	hosts[0].awaitVoters(len(names))
	return hosts
}

func (h *serverHost) keysFile() string { return filepath.Join(h.dir, "keys", "server.json") }
func (h *serverHost) dataDir() string  { return filepath.Join(h.dir, "server") }

func (h *serverHost) config() Config {
	t := h.t
	cfg := Config{GRPCListener: listen(t), HTTPListener: listen(t), Keys: orPanic(pki.LoadServerKeys(h.keysFile())), Auth: api.AuthConfig{Mode: h.mode}}
	cfg.Consensus = consensus.Config{
		Name: h.name, Cluster: "test", DataDir: h.dataDir(), Listener: listen(t), GossipBind: gossipAddress(t),
		GRPCAddress: cfg.GRPCListener.Addr().String(), Join: h.join, Timing: consensus.Timing{Heartbeat: time.Second, DeadGrace: time.Hour},
	}
	if h.join == nil {
		cfg.Consensus.BootstrapExpect = 1
	}
	if h.securedServer != nil && h.gossipAddress != "" {
		cfg.Consensus.GossipBind = h.gossipAddress
	}
	if h.edit != nil {
		h.edit(&cfg)
	}
	return cfg
}

func (h *serverHost) start() {
	ctx, cancel := context.WithCancel(h.t.Context())
	s := &securedServer{Server: orPanic(New(h.config())), t: h.t, ctx: h.t.Context()}
	s.admin = metadata.AppendToOutgoingContext(s.ctx, "authorization", "Bearer "+h.secret)
	s.conn = s.dial(orPanic(pki.LoadServerKeys(h.keysFile())).ClientTLS())
	s.rpc = berthv1.NewClusterServiceClient(s.conn)
	var err error
	done := make(chan struct{})
	go func() { defer close(done); err = s.Run(ctx) }()
	stop := sync.OnceValue(func() error { cancel(); <-done; return err })
	h.t.Cleanup(func() { _ = stop() })
	h.securedServer, h.stop, h.done = s, stop, done
}

func (h *serverHost) awaitServing() {
	until(h.t, h.name+" serves", func() bool {
		return errorOf(h.rpc.GetCA(h.admin, &berthv1.GetCARequest{})) == nil && h.store.Authority() != nil
	})
	h.gossipAddress = h.member(h).GetGossipAddress()
}

func (h *serverHost) restart() {
	h.want(h.stop(), "")
	h.start()
	h.awaitServing()
}

// member returns h's view of other, or nil.
func (h *serverHost) member(other *serverHost) *berthv1.Member {
	for _, m := range h.cluster.Members() {
		if m.GetId() == other.ID() {
			return m
		}
	}
	return nil
}

func (h *serverHost) peers() []*berthv1.RaftPeer {
	raft, _ := berthv1.NewOperatorServiceClient(h.conn).GetRaft(h.admin, &berthv1.GetRaftRequest{})
	return raft.GetPeers()
}

func (h *serverHost) awaitVoters(n int) {
	until(h.t, "all servers vote", func() bool {
		peers := h.peers()
		return len(peers) == n && !slices.ContainsFunc(peers, func(p *berthv1.RaftPeer) bool { return !p.GetVoter() || !p.GetAlive() || p.GetUnresponsive() })
	})
}

// breakKeysFile makes writes to the key file fail, even for root, until repair is called.
func (h *serverHost) breakKeysFile() (repair func()) {
	dir := filepath.Dir(h.keysFile())
	h.want(os.Rename(dir, dir+".kept"), "")
	h.want(os.WriteFile(dir, nil, 0o600), "")
	return func() {
		h.want(os.Remove(dir), "")
		h.want(os.Rename(dir+".kept", dir), "")
	}
}

func (h *serverHost) putVariable(name string) {
	variable := &berthv1.Variable{Name: name, Items: map[string]string{"k": name}}
	orPanic(berthv1.NewVariableServiceClient(h.conn).SetVariable(h.admin, &berthv1.SetVariableRequest{Variable: variable}))
}

// readVariable reads from the server's own state.
func (h *serverHost) readVariable(ctx context.Context, name string) error {
	return errorOf(berthv1.NewVariableServiceClient(h.conn).GetVariable(ctx, &berthv1.GetVariableRequest{Name: name, Stale: true}))
}

func (h *serverHost) awaitVariable(name string) {
	until(h.t, h.name+" reads "+name, func() bool { return h.readVariable(h.admin, name) == nil })
}
