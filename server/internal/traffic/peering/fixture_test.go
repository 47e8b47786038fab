package peering

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"log/slog"
	"math/big"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/traffic/traffickind"
	"github.com/berthd/berth/jobspec"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/keyring"
)

// cluster is a manager on a real FSM, with real links on loopback.
type cluster struct {
	testing.TB
	*Manager
	store *state.Store
	fsm   *fsm.FSM
	stop  func()

	applying sync.Mutex
	bundle   atomic.Pointer[string]
}

func newCluster(t testing.TB, region string, options ...func(*Manager)) *cluster {
	c := &cluster{TB: t, store: state.NewSized(4096)}
	c.fsm = fsm.New(c.store, func(err error) { t.Error(err) })
	c.rotate()
	log := slog.New(slog.DiscardHandler)
	c.Manager = New(Config{
		Leader: controllers.Leader{Store: c.store, Propose: c.apply, Log: log}, Trust: c, Region: region, Version: "v-" + region, Listen: "127.0.0.1:0",
		Keys:   keyring.New(keyring.Config{Store: c.store, Propose: c.apply, Log: log}),
		Hosts:  func() []string { return []string{"127.0.0.1"} },
		Health: func() *berthv1.ClusterHealth { return &berthv1.ClusterHealth{Version: "v-" + region, Nodes: 3} },
	})
	c.timing = timing{ping: 50 * time.Millisecond, timeout: time.Minute, maxBackoff: 50 * time.Millisecond, slow: time.Hour}
	for _, option := range options {
		option(c.Manager)
	}
	c.must(controllers.Commit(t.Context(), c.cfg.Propose, func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_ClusterCreated{ClusterCreated: &berthv1.ClusterCreated{ClusterId: region + "-" + strings.ToLower(rand.Text())}}
	}))
	c.must(controllers.Commit(t.Context(), c.cfg.Propose, func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_FeatureLevelRaised{FeatureLevelRaised: &berthv1.FeatureLevelRaised{Level: 3}}
	}))
	c.lead()
	t.Cleanup(func() { c.stop() })
	return c
}

// lead starts a term.
func (c *cluster) lead() {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { c.Run(ctx) })
	c.stop = func() { cancel(); wg.Wait() }
	c.eventually("a term", func() bool { return c.currentTerm() != nil })
}

func (c *cluster) currentTerm() *term {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.term
}

func (c *cluster) apply(_ context.Context, e *berthv1.LogEntry) (fsm.Result, error) {
	data, err := fsm.Encode(e)
	if err != nil {
		return fsm.Result{}, err
	}
	c.applying.Lock()
	defer c.applying.Unlock()
	return c.fsm.Apply(&raft.Log{Index: c.store.Revision() + 1, Data: data}).(fsm.Result), nil
}

func (*cluster) Ensure(context.Context) error         { return nil }
func (c *cluster) Bundle(*state.View) (string, error) { return *c.bundle.Load(), nil }

func (c *cluster) rotate() {
	public, key, _ := ed25519.GenerateKey(nil)
	template := &x509.Certificate{SerialNumber: big.NewInt(1), IsCA: true, BasicConstraintsValid: true}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, key)
	c.must(err)
	c.bundle.Store(new(string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))))
}

func (c *cluster) must(err error) {
	if c.Helper(); err != nil {
		c.Fatal(err)
	}
}

func (c *cluster) eventually(what string, holds func() bool) {
	c.Helper()
	for deadline := time.Now().Add(2 * time.Minute); !holds(); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			c.Fatalf("%s: waited for %s; peers: %v", c.cfg.Region, what, c.describeAll())
		}
	}
}

func (c *cluster) await(region, state, reason string) {
	c.Helper()
	c.eventually(state+": "+reason, func() bool {
		p := c.describe(c.store.View(), c.peering(region))
		return p.GetState() == state && strings.Contains(p.GetReason(), reason)
	})
}

func (c *cluster) set(kind resource.Definition, name string, spec proto.Message) {
	c.Helper()
	jobspec.ApplyDefaults(spec)
	c.must(c.change(c.Context(), &berthv1.ResourceChanged{Ref: kind.About().Ref("default", name), Change: &berthv1.ResourceChanged_Set{
		Set: &berthv1.ResourceSpecSet{Spec: resource.Encode(spec), Finalizers: kind.About().Controllers},
	}}))
}

func (c *cluster) export(name, protocol string, peers ...string) {
	c.set(traffickind.ExportedService, name, &berthv1.ExportedService{Peers: peers, Protocol: protocol})
}

func (c *cluster) delete(kind resource.Definition, name string) {
	c.Helper()
	ref := kind.About().Ref("default", name)
	c.must(c.change(c.Context(), &berthv1.ResourceChanged{Ref: ref, Change: &berthv1.ResourceChanged_Delete{Delete: true}}))
	c.eventually("a deletion", func() bool { return c.store.View().Resource(ref) == nil })
}

// imports returns the imported services as "NAME/PROTOCOL".
func (c *cluster) imports() string {
	var all []string
	for _, i := range Imports(c.store.View(), func(string) bool { return true }) {
		all = append(all, i.GetName()+"/"+i.GetProtocol())
	}
	return strings.Join(all, " ")
}

func (c *cluster) awaitImports(want string) {
	c.Helper()
	c.eventually("the imports "+want, func() bool { return c.imports() == want })
}

func (c *cluster) token(region string) *berthv1.CreatePeeringTokenResponse {
	c.Helper()
	token, err := c.CreateToken(c.Context(), &berthv1.CreatePeeringTokenRequest{Region: region})
	c.must(err)
	return token
}

func (c *cluster) join(secret string, addresses ...string) error {
	_, err := c.Join(c.Context(), &berthv1.JoinPeeringRequest{Secret: secret, Addresses: addresses})
	return err
}

// connect peers two clusters through a relay.
func connect(issuer, joiner *cluster) *relay {
	issuer.Helper()
	token, r := issuer.token(joiner.cfg.Region), newRelay(issuer)
	joiner.must(joiner.join(token.GetSecret(), r.Addr().String()))
	issuer.await(joiner.cfg.Region, stateConnected, "")
	joiner.await(issuer.cfg.Region, stateConnected, "")
	return r
}

// relay is the network in front of a cluster's current peering port. It can delay or drop everything.
type relay struct {
	net.Listener
	delay atomic.Int64
	cut   atomic.Bool
}

func newRelay(to *cluster) *relay {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	to.must(err)
	to.Cleanup(func() { l.Close() })
	r := &relay{Listener: l}
	go func() {
		for {
			in, err := l.Accept()
			if err != nil {
				return
			}
			port := ""
			to.mu.Lock()
			if to.term != nil && to.term.listener != nil {
				port = to.term.listener.port
			}
			to.mu.Unlock()
			if port == "" {
				in.Close()
			} else if out, err := net.Dial("tcp", "127.0.0.1:"+port); err != nil {
				in.Close()
			} else {
				go r.copy(in, out)
				go r.copy(out, in)
			}
		}
	}()
	return r
}

func (r *relay) copy(to, from net.Conn) {
	buffer, broken := make([]byte, 64<<10), false
	for {
		n, err := from.Read(buffer)
		time.Sleep(time.Duration(r.delay.Load()))
		if broken = broken || r.cut.Load(); !broken {
			to.Write(buffer[:n])
		}
		if err != nil {
			if from.Close(); !broken {
				to.Close()
			}
			return
		}
	}
}
