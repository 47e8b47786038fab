package peering

import (
	"fmt"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/restored"
	"github.com/berthd/berth/server/internal/traffic/peerroutes"
)

func refused(t *testing.T, err error, want string) {
	if t.Helper(); err == nil || !strings.Contains(err.Error(), want) {
		t.Fatalf("got %v, want an error with %q", err, want)
	}
}

func (c *cluster) bundleOf(region string) string {
	return traffickind.PeeringStatus(c.peering(region)).GetInfo().GetBundle()
}

func TestEitherSideEndsAPeering(t *testing.T) {
	for _, ends := range []string{"issuer", "joiner"} {
		t.Run(ends, func(t *testing.T) {
			a, b := newCluster(t, "eu"), newCluster(t, "us")
			connect(a, b)
			if ends == "joiner" {
				a, b = b, a
			}
			ra, rb := a.cfg.Region, b.cfg.Region
			if a.bundleOf(rb) != *b.bundle.Load() || b.bundleOf(ra) != *a.bundle.Load() {
				t.Fatal("the bundles were not exchanged")
			}
			a.export("web", "http", "*")
			a.export("private", "http", "asia")
			b.export("db", "tcp", ra)
			b.awaitImports("web/http")
			a.awaitImports("db/tcp")
			b.eventually("health", func() bool { return b.describeAll()[0].GetHealth().GetVersion() == "v-"+ra })

			a.delete(traffickind.Peering, rb)
			b.await(ra, stateEnded, "the peer has ended")
			for _, c := range []*cluster{a, b} {
				c.eventually("the deletion of imports, keys and the port", func() bool {
					view := c.store.View()
					c.mu.Lock()
					defer c.mu.Unlock()
					return view.ResourceCount() == 2 && view.Variable(keyNamespace, keyVariable(ra)) == nil && view.Variable(keyNamespace, keyVariable(rb)) == nil && c.term.listener == nil
				})
			}
			if b.bundleOf(ra) != "" {
				t.Error("the bundle is still trusted")
			}
			connect(b, a)
			b.awaitImports("web/http")
		})
	}
}

func TestRestoredPeeringWaitsForConfirmation(t *testing.T) {
	for _, restores := range []string{"issuer", "joiner"} {
		t.Run(restores, func(t *testing.T) {
			a, b := newCluster(t, "eu"), newCluster(t, "us")
			if connect(a, b); restores == "joiner" {
				a, b = b, a
			}
			region := b.cfg.Region
			a.stop()
			b.await(a.cfg.Region, stateDisconnected, "")
			a.must(restored.Amend(a.store, state.New().View(), nil, time.Now()))
			a.lead()
			term := a.currentTerm()
			_, err := term.reconcile(t.Context(), controller.Key{Name: region})
			a.must(err)
			a.await(region, stateUnconfirmed, "snapshot confirm peering/"+region)
			term.withPeer(region, func(p *peer) {
				if p.stopDialer != nil || term.listener != nil {
					t.Error("an unconfirmed peering dials or listens")
				}
			})
			a.must(controllers.Commit(t.Context(), a.cfg.Propose, func(e *berthv1.LogEntry) {
				confirmed := &berthv1.UnconfirmedCredentials{Credentials: restored.Unconfirmed(a.store.View(), time.Now())}
				e.Fact = &berthv1.LogEntry_CredentialsConfirmed{CredentialsConfirmed: confirmed}
			}))
			a.await(region, stateConnected, "")
		})
	}
}

func TestBadTokens(t *testing.T) {
	eu, us, other := newCluster(t, "eu"), newCluster(t, "us"), newCluster(t, "us")
	edited := func(secret string, edit func(*berthv1.PeeringToken)) string {
		token, err := decodeToken(secret)
		eu.must(err)
		edit(token)
		secret, err = encodeToken(token)
		eu.must(err)
		return secret
	}
	expired, err := eu.CreateToken(t.Context(), &berthv1.CreatePeeringTokenRequest{Region: "us", Ttl: durationpb.New(1)})
	eu.must(err)
	eu.await("us", stateExpired, "create another")
	refused(t, us.join(expired.GetSecret()), "the token expired")
	// The issuer's clock decides.
	refused(t, us.join(edited(expired.GetSecret(), func(t *berthv1.PeeringToken) { t.ExpireTime = timestamppb.New(time.Now().Add(time.Hour)) })), "refuses the link: the token expired")

	replaced, secret := eu.token("us").GetSecret(), eu.token("us").GetSecret()
	refused(t, us.join(replaced), "it was replaced")
	refused(t, us.join(secret[:len(secret)-1]), "malformed")
	refused(t, us.join(edited(secret, func(t *berthv1.PeeringToken) { t.Secret[0]++ })), "not valid")
	refused(t, eu.join(secret), `is for region "us"`)
	refused(t, us.join(eu.token("asia").GetSecret()), `is for region "asia"`)
	refused(t, us.join(edited(secret, func(t *berthv1.PeeringToken) { t.Issuer = "us" })), "different regions")

	us.must(us.join(secret))
	eu.await("us", stateConnected, "")
	refused(t, us.join(secret), "already used")
	refused(t, other.join(secret), "already used by another cluster")
	_, err = eu.CreateToken(t.Context(), &berthv1.CreatePeeringTokenRequest{Region: "us"})
	refused(t, err, "already has a peering")
	if eu.bundleOf("us") != *us.bundle.Load() || other.bundleOf("eu") != "" {
		t.Error("a reused token has changed a bundle")
	}
}

func TestOlderPeer(t *testing.T) {
	eu, us := newCluster(t, "eu", func(m *Manager) { m.protocol = versions{2, 3} }), newCluster(t, "us")
	secret := eu.token("us").GetSecret()

	// A release without peering has only other ports.
	web := httptest.NewServer(nil)
	defer web.Close()
	us.must(us.join(secret, web.Listener.Addr().String()))
	us.await("eu", stateJoining, "not the peering port")

	us.set(traffickind.Peering, "eu", &berthv1.Peering{})
	us.await("eu", stateIncompatible, "Berth v-eu, which needs protocol 2 (this cluster has 1); upgrade this cluster")
	eu.await("us", stateIncompatible, "Berth v-us, which is too old")

	us.stop()
	us.protocol = versions{1, 2}
	us.lead()
	us.await("eu", stateConnected, "")
	eu.await("us", stateConnected, "")
}

func TestLinkRecovers(t *testing.T) {
	impatient := func(m *Manager) { m.timing.timeout = time.Second }
	eu, us := newCluster(t, "eu", impatient), newCluster(t, "us", impatient)
	eu.export("kept", "http", "us")
	eu.export("old", "http", "us")
	network := connect(eu, us)
	us.awaitImports("kept/http old/http")

	network.cut.Store(true)
	us.await("eu", stateDisconnected, "")
	eu.await("us", stateDisconnected, "")
	eu.delete(traffickind.ExportedService, "old")
	eu.export("new", "tcp", "us")
	eu.rotate()
	if got := us.imports(); got != "kept/http old/http" {
		t.Errorf("without a link, the imports are %q", got)
	}
	network.cut.Store(false)
	us.awaitImports("kept/http new/tcp")
	us.eventually("the new bundle", func() bool { return us.bundleOf("eu") == *eu.bundle.Load() })

	kept := func() uint64 {
		return us.store.View().Resource(peerroutes.ImportRef("eu", "default", "kept")).GetModifyRevision()
	}
	before := kept()
	for i, c := range []*cluster{eu, us} { // elections
		c.stop()
		c.lead()
		eu.export("new", []string{"http", "tcp"}[i], "us")
		us.awaitImports("kept/http new/" + []string{"http", "tcp"}[i])
	}
	if kept() != before {
		t.Error("a new link has rewritten an unchanged service")
	}
}

func TestSlowLink(t *testing.T) {
	eu, us := newCluster(t, "eu"), newCluster(t, "us")
	network := connect(eu, us)
	us.stop()
	us.timing.slow = 100 * time.Millisecond
	network.delay.Store(int64(60 * time.Millisecond))
	us.lead()
	us.await("eu", stateSlow, "a round trip takes")
	eu.export("web", "http", "us")
	us.awaitImports("web/http")
}

func TestSharedNamespaces(t *testing.T) {
	eu, us := newCluster(t, "eu"), newCluster(t, "us")
	connect(eu, us)
	eu.export("web", "http", "*")
	for _, c := range []struct {
		*cluster
		peer string
	}{{eu, "us"}, {us, "eu"}} {
		us.awaitImports("web/http")
		c.set(traffickind.Peering, c.peer, &berthv1.Peering{Namespaces: []string{"shop"}})
		us.awaitImports("")
		c.set(traffickind.Peering, c.peer, &berthv1.Peering{})
	}
}

// A peer's invalid data closes the link, and is not stored.
func TestInvalidData(t *testing.T) {
	eu, us := newCluster(t, "eu"), newCluster(t, "us")
	connect(eu, us)
	good := *eu.bundle.Load()
	eu.bundle.Store(new("-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"))
	eu.export("web", "http", "us")
	us.await("eu", stateIncompatible, "other than CA certificates")
	if us.bundleOf("eu") != good {
		t.Error("the bundle was replaced")
	}

	if _, err := cleanInfo(&berthv1.PeerInfo{TrustDomain: "own", Bundle: good}, "own"); err == nil {
		t.Error("a peer may claim this cluster's trust domain")
	}
	info, err := cleanInfo(&berthv1.PeerInfo{TrustDomain: "eu", Bundle: good, Gateways: []*berthv1.GatewayInfo{
		{Id: "default/main", Endpoints: []string{"[fe80::1]:80", "0.0.0.0:80", "192.0.2.1:0", "192.0.2.1:80 check", "192.0.2.1:7466"}},
	}}, "own")
	if err != nil || fmt.Sprint(info.GetGateways()[0].GetEndpoints()) != "[192.0.2.1:7466]" {
		t.Errorf("endpoints: %v, %v", info, err)
	}
	for _, s := range []*berthv1.PeerService{{Namespace: "a.b", Name: "c"}, {Namespace: "a", Name: "b\n"}, {Namespace: "a", Name: "b", Failover: []string{"*"}}} {
		if checkService(s) == nil {
			t.Errorf("%v is accepted", s)
		}
	}
	update := &berthv1.LinkServices{}
	for i := range traffickind.MaxExports + 1 {
		update.Changed = append(update.Changed, &berthv1.PeerService{Namespace: "a", Name: fmt.Sprint("s", i), Protocol: "tcp"})
	}
	refused(t, us.storeImports(t.Context(), "asia", update), "more than 256 services")
	update.Changed = update.Changed[1:]
	us.must(us.storeImports(t.Context(), "asia", update))
	ports := map[uint32]bool{}
	for r := range peerroutes.Stored(us.store.View(), "asia") {
		ports[traffickind.ImportOf(r).GetPortOffset()] = true
	}
	if len(ports) != traffickind.MaxExports {
		t.Errorf("%d services share %d ports", traffickind.MaxExports, len(ports))
	}
}

func FuzzDecodeToken(f *testing.F) {
	valid, _ := encodeToken(&berthv1.PeeringToken{Issuer: "eu", Region: "us", Key: make([]byte, 32), ExpireTime: timestamppb.New(time.Unix(1, 0))})
	f.Add(valid)
	f.Add(tokenPrefix + "AAAA")
	f.Fuzz(func(t *testing.T, text string) {
		if token, err := decodeToken(text); err == nil && (len(token.GetKey()) != 32 || !resource.IsLabel(token.GetIssuer())) {
			t.Errorf("accepted %v", token)
		}
	})
}
