// Package peering connects a cluster to other clusters. It runs on the leader, and has the controllers of
// the kinds peering, exported_service and peer_gateway.
//
// The leaders of two peers keep one link, on a port of its own, on which each side authenticates with a key
// of that peering. The link carries trust bundles, exported services and health. A peer can change only its own
// records, within limits of size and rate. The only requests are those of replication, which has its own rules. While a link is down, those
// records stay as they are, and the gateways decide by their own checks where calls go.
package peering

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"
	"golang.org/x/time/rate"

	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/keyring"
)

// Trust is the cluster's SPIFFE authority. *spiffe.Authority implements it.
type Trust interface {
	Ensure(ctx context.Context) error
	Bundle(view *state.View) (pem string, err error)
}

// Config holds a Manager's dependencies.
type Config struct {
	controllers.Leader
	Keys  *keyring.Keyring
	Trust Trust
	// Region and Version describe this cluster.
	Region, Version string
	// Listen is the address of the peering port.
	Listen string
	// Hosts returns the advertised hosts of the servers.
	Hosts     func() []string
	Health    func() *berthv1.ClusterHealth
	JobHealth func(*state.View, *berthv1.Job) *berthv1.JobHealth
}

// Manager maintains the peerings while this server is the leader. It is safe for concurrent use.
type Manager struct {
	cfg      Config
	timing   timing
	protocol versions
	metrics  metrics
	handler  Handler
	lastCall atomic.Uint64
	// writing serializes the changes of peerings and imports, and tokens the calls that create peerings.
	writing, tokens *semaphore.Weighted

	mu   sync.Mutex
	term *term // nil on a follower
}

// timing holds the intervals of a link. Tests shorten them.
type timing struct {
	ping time.Duration
	// timeout is how long a link may make no progress.
	timeout time.Duration
	// maxBackoff limits the delay between attempts to connect.
	maxBackoff time.Duration
	// slow is the round trip from which a link is reported as slow.
	slow time.Duration
}

// term is the state of one term as leader. Manager.mu guards the fields below wg.
type term struct {
	*Manager
	ctx       context.Context
	peerings  *controller.Controller[controller.Key]
	publisher *controller.Controller[struct{}]
	wg        sync.WaitGroup

	peers    map[string]*peer
	listener *listener
	offer    *offer
	health   *berthv1.ClusterHealth
	healthAt time.Time
}

// peer is what the leader knows about a peering beyond the replicated state.
type peer struct {
	region string
	since  time.Time
	writes *rate.Limiter

	link *link // nil while there is none
	// failure is why the last link or attempt has failed.
	failure    *failure
	stopDialer context.CancelFunc
	health     *berthv1.ClusterHealth
	contact    time.Time
	roundTrip  time.Duration
}

// New returns a manager that does nothing until Run is called.
func New(cfg Config) *Manager {
	return &Manager{
		cfg: cfg, metrics: newMetrics(), protocol: versions{1, 1}, writing: semaphore.NewWeighted(1), tokens: semaphore.NewWeighted(1),
		timing: timing{ping: 2 * time.Second, timeout: 15 * time.Second, maxBackoff: 5 * time.Second, slow: time.Second},
	}
}

// Run maintains the peerings, exports and gateways until ctx is cancelled.
func (m *Manager) Run(ctx context.Context) {
	t := &term{Manager: m, ctx: ctx, peers: map[string]*peer{}}
	t.peerings = &controller.Controller[controller.Key]{
		Name: traffickind.Peering.Name, Log: m.cfg.Log, Workers: 8, MaxBackoff: m.timing.maxBackoff, Reconcile: t.reconcile,
		Sources: []controller.Source[controller.Key]{controllers.Resources(m.cfg.Store, traffickind.Peering.Name), m.confirmations()},
	}
	t.publisher = t.newPublisher()
	m.setTerm(t)
	var wg sync.WaitGroup
	for _, run := range []func(context.Context){t.peerings.Run, t.publisher.Run, m.exportController().Run, m.gatewayController().Run} {
		wg.Go(func() { run(ctx) })
	}
	wg.Wait()
	m.setTerm(nil)
	t.wg.Wait()
}

// confirmations returns a source of the peerings that are confirmed after a restore, which changes only their status.
func (m *Manager) confirmations() controller.Source[controller.Key] {
	return controllers.FeedOf(m.cfg.Store, traffickind.Peering.Name, []state.Table{state.TableResources}, func(c *state.Change, add func(controller.Key)) {
		if before, _ := c.Before().(*berthv1.Resource); before.GetKind() == traffickind.Peering.Name && traffickind.IsUnconfirmedPeering(before) {
			add(controller.Key{Name: before.GetName()})
		}
	})
}

func (m *Manager) setTerm(t *term) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.term = t
}

// peerLocked returns a peer, and creates it if needed. The caller holds mu.
func (t *term) peerLocked(region string) *peer {
	if t.peers[region] == nil {
		t.peers[region] = &peer{region: region, since: time.Now(), writes: rate.NewLimiter(maxWriteRate, maxWriteBurst)}
	}
	return t.peers[region]
}

// withPeer calls f with mu held.
func (t *term) withPeer(region string, f func(*peer)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	f(t.peerLocked(region))
}

// disconnect stops a peer's dialer and link, and discards its measurements.
func (t *term) disconnect(region string) {
	t.mu.Lock()
	p := t.peers[region]
	delete(t.peers, region)
	var l *link
	if p != nil {
		if l = p.link; p.stopDialer != nil {
			p.stopDialer()
		}
	}
	t.mu.Unlock()
	if l != nil {
		l.cancel(nil)
	}
	t.metrics.delete(region)
}

func (t *term) requeue(region string) { t.peerings.Add(controller.Key{Name: region}) }

func (m *Manager) peering(region string) *berthv1.Resource {
	return m.cfg.Store.View().Resource(traffickind.Peering.Ref("", region))
}
