// Package packs installs and operates packs for PackService. It reads and writes every object through
// the public API with the caller's credentials, so it has no privilege of its own except to write
// the records of installations and of published versions, and which members of a store have been ready.
//
// Operations run on the leader, one per installation at a time. Each records what it may create
// before it creates anything, so an interrupted operation can be repeated or undone.
package packs

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/internal/core/apply"
	"github.com/berthd/berth/internal/image/ocirepo"
	"github.com/berthd/berth/internal/packs/pack"
	"github.com/berthd/berth/internal/packs/packkind"
	"github.com/berthd/berth/internal/security/securitykind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// Config connects a Manager to its server. The context of each call carries the caller's
// credentials as outgoing metadata.
type Config struct {
	Store *state.Store
	Log   *slog.Logger
	// Dial connects to the server's own API.
	Dial func(context.Context, string) (net.Conn, error)
	// Write sets a resource and returns its spec revision. A nil spec deletes the resource. If check
	// is not nil, it must be the stored spec revision.
	Write func(ctx context.Context, ref *berthv1.ResourceRef, spec proto.Message, check *uint64) (uint64, error)
	// CheckSource applies the image policies to the OCI reference of a pack, and returns warnings.
	CheckSource func(ctx context.Context, namespace, reference, authVariable string) ([]string, error)
	// CheckBackupTarget returns an error unless a namespace can use a backup target.
	CheckBackupTarget func(namespace, name string) error
	// OpenImage returns the repository and the digest of an image in the store.
	OpenImage func(image string) (ocirepo.Repository, string, error)
	// Limits returns the limits that apply to the caller in a namespace, or nil.
	Limits func(ctx context.Context, namespace string) *berthv1.Limits
	// Network returns how the caller's jobs may connect in a namespace.
	Network func(ctx context.Context, namespace string) securitykind.NetworkRights
	// Decrypt returns a stored variable with its items.
	Decrypt func(view *state.View, stored *berthv1.Variable) (*berthv1.Variable, error)
	// WriteVariable replaces a variable that is at a revision.
	WriteVariable func(ctx context.Context, v *berthv1.Variable, revision uint64) error
}

// Manager runs the operations on packs.
type Manager struct {
	cfg Config
	// Operations counts finished operations and actions.
	Operations *prometheus.CounterVec

	security *securityChecker
	// publishing serializes changes of the catalogue.
	publishing sync.Mutex

	mu      sync.Mutex
	running map[key]*claim
}

type key struct{ namespace, name string }

// claim is a running operation.
type claim struct {
	operation string
	// ports are those that it has chosen, and may not have recorded yet.
	ports map[string]uint32
}

// New returns a Manager.
func New(cfg Config) *Manager {
	return &Manager{cfg: cfg, security: newSecurityChecker(cfg), running: map[key]*claim{}, Operations: prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "berth_pack_operations_total", Help: "Operations and actions on installed packs, by result.",
	}, []string{"operation", "result"})}
}

// session is one call's access to an installation.
type session struct {
	*Manager
	key
	api     *client.Client
	cluster *apply.Cluster
	// send delivers progress. A failure to send cancels the call's context.
	send func(*berthv1.PackProgress)
	// record is nil if the installation does not exist. specRevision is its value for check-and-set.
	record       *berthv1.InstalledPack
	specRevision uint64
	// network is the network that an operation has chosen. Empty: that of the record.
	network string
	// keptGroups is the value of InstalledPack.security_groups.
	keptGroups []string
	// forViewers is set if the call may use files and values that are hidden from its caller, because it does not
	// return or copy them. hidden is set once it has.
	forViewers, hidden bool
}

// open returns a session, whose api the caller must close.
func (m *Manager) open(namespace, name string, send func(*berthv1.PackProgress)) (*session, error) {
	api, err := client.New(client.Config{Namespace: namespace, DialOptions: []grpc.DialOption{grpc.WithContextDialer(m.cfg.Dial)}})
	if err != nil {
		return nil, err
	}
	return &session{Manager: m, key: key{namespace, name}, api: api, cluster: apply.New(api), send: send}, nil
}

// sibling returns a session for another installation that shares the connection.
func (s *session) sibling(k key) *session {
	return &session{Manager: s.Manager, key: k, api: s.api, cluster: s.cluster, send: s.send}
}

func (s *session) report(step, object, message string) {
	s.send(&berthv1.PackProgress{Step: step, Object: object, Message: message})
}

func (m *Manager) lock(k key, operation string) (unlock func(), _ error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if other := m.running[k]; other != nil {
		return nil, problem.New(problem.Conflict, "name", "another operation (%s) is running on %q", other.operation, k.name).
			WithRemedy("wait for it, or interrupt it; %s %s shows its state", problem.Command("berth pack status"), k.name)
	}
	m.running[k] = &claim{operation: operation}
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		delete(m.running, k)
	}, nil
}

func (m *Manager) isRunning(k key) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.running[k] != nil
}

// Change runs an operation. user is recorded in the history. Only the leader calls it.
func (m *Manager) Change(ctx context.Context, namespace, user string, q *berthv1.ChangePackRequest, send func(*berthv1.PackProgress)) (err error) {
	if err := cmp.Or(pack.CheckName(q.GetName()), checkRequest(q)); err != nil {
		return err
	}
	s, err := m.open(namespace, q.GetName(), send)
	if err != nil {
		return err
	}
	defer s.api.Close()
	if !q.GetDryRun() {
		unlock, lockErr := m.lock(s.key, q.GetOperation())
		if lockErr != nil {
			return lockErr
		}
		defer unlock()
		defer m.security.changed()
		defer func() { m.count(ctx, q.GetOperation(), err) }()
	}
	creates := q.GetOperation() == opInstall || q.GetOperation() == opClone
	if err := s.load(ctx); err != nil && (!creates || !problem.Is(err, problem.NotFound)) {
		return err
	}
	switch q.GetOperation() {
	case opStop:
		return s.stop(ctx, q)
	case opUninstall:
		return s.uninstall(ctx, q)
	}
	return (&deployment{session: s, q: q, user: user}).run(ctx)
}

func (m *Manager) count(ctx context.Context, operation string, err error) {
	m.Operations.WithLabelValues(operation, outcome(ctx, err, "ok")).Inc()
}

// outcome returns the state after an operation that has returned err.
func outcome(ctx context.Context, err error, success string) string {
	switch {
	case err == nil:
		return success
	case ctx.Err() != nil:
		return stateInterrupted
	}
	return stateFailed
}

var packsMetric = prometheus.NewDesc("berth_packs", "Installed packs by state.", []string{"state"}, nil)

// Describe implements prometheus.Collector.
func (*Manager) Describe(ch chan<- *prometheus.Desc) { ch <- packsMetric }

// Collect implements prometheus.Collector. Only the leader knows which operations are running.
func (m *Manager) Collect(ch chan<- prometheus.Metric) {
	counts := map[string]int{stateChanging: 0, stateDeployed: 0, stateFailed: 0, stateInterrupted: 0, stateStopped: 0, stateUninstalled: 0}
	for r := range m.cfg.Store.View().Resources(packkind.Pack.Name, "") {
		counts[m.stateOf(key{r.GetNamespace(), r.GetName()}, packkind.Pack.Spec(r))]++
	}
	for name, n := range counts {
		ch <- prometheus.MustNewConstMetric(packsMetric, prometheus.GaugeValue, float64(n), name)
	}
}

// stateOf returns the recorded state, except for an operation that has ended without recording its result.
func (m *Manager) stateOf(k key, record *berthv1.InstalledPack) string {
	if record.GetState() == stateChanging && !m.isRunning(k) {
		return stateInterrupted
	}
	return record.GetState()
}
