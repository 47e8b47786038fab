package certificates

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/traffic/traffickind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/state"
)

// The items that hold the state of a host's orders.
const (
	itemDirectory   = "directory"   // that issued the certificate
	itemAttempts    = "attempts"    // since the last success
	itemIssuer      = "issuer"      // spec revision of the issuer of those attempts
	itemCredentials = "credentials" // revision of the dns block's variable in the last attempt
	itemRetry       = "retry"       // earliest time of the next attempt
	itemProblem     = "problem"     // error of the last attempt
	itemElsewhere   = "elsewhere"   // set during a long backoff if the host did not resolve to its load balancer
)

const (
	orderWorkers = 16
	orderTimeout = 2 * time.Minute
	orderResync  = 10 * time.Minute // bounds the effect of a step of the clock
	// settleTime lets replicas load the account's thumbprint before the CA sends its challenge.
	settleTime    = 2 * time.Second
	maxRetryAfter = 8 * 24 * time.Hour
)

func retryTime(items map[string]string) time.Time {
	t, _ := time.Parse(time.RFC3339, items[itemRetry])
	return t
}

// RunACME orders and renews certificates until ctx is cancelled. Each host has its own key, which
// is the name of its variable.
func (m *Manager) RunACME(ctx context.Context) {
	store := m.leader.Store
	addHosts := func(r *berthv1.Resource, add func(controller.Key)) {
		for _, c := range traffickind.LoadBalancerStatus(r).GetCertificates() {
			if c.GetSource() == sourceACME {
				add(controller.Key{Namespace: r.GetNamespace(), Name: variableName(r.GetName(), sourceACME, c.GetName())})
			}
		}
	}
	feed := controllers.Feed[controller.Key]{
		Store: store, Tables: []state.Table{state.TableResources, state.TableVariables},
		All: func(view *state.View, add func(controller.Key)) {
			for r := range view.Resources(traffickind.LoadBalancer.Name, "") {
				addHosts(r, add)
			}
		},
		Changed: func(c *state.Change, add func(controller.Key)) {
			if r, _ := c.Item().(*berthv1.Resource); r.GetKind() == traffickind.LoadBalancer.Name {
				addHosts(r, add)
			}
			for _, issuer := range changedIssuers(store, c) {
				for user := range store.View().ResourceUsers(issuer.Ref()) {
					addHosts(user, add)
				}
			}
		},
	}
	c := controller.Controller[controller.Key]{
		Name: "acme", Log: m.leader.Log, Workers: orderWorkers, Resync: orderResync,
		Sources: []controller.Source[controller.Key]{feed.Run}, Reconcile: m.reconcileHost,
	}
	var wg sync.WaitGroup
	wg.Go(func() { m.sweepRecords(ctx) })
	c.Run(ctx)
	wg.Wait()
}

// changedIssuers returns the issuers whose spec or credentials a change affects.
func changedIssuers(store *state.Store, c *state.Change) (all []*berthv1.Resource) {
	if r, _ := c.Item().(*berthv1.Resource); r.GetKind() == traffickind.ACMEIssuer.Name {
		return append(all, r)
	}
	if c.Table != state.TableVariables || berthv1.IsGeneratedVariable(c.Key()) {
		return nil
	}
	for r := range store.View().Resources(traffickind.ACMEIssuer.Name, "") {
		if slices.Contains(resource.VariablesOf(r), resource.Variable{Namespace: c.Namespace, Name: c.Key()}) {
			all = append(all, r)
		}
	}
	return all
}

// domainFor returns the dns block for the host of a variable, or nil for HTTP-01.
func domainFor(issuer *berthv1.Resource, v *berthv1.Variable) *berthv1.ACMEDomain {
	_, _, host := parseName(v.GetName())
	return traffickind.ChallengeDomain(traffickind.ACMEIssuer.Spec(issuer), v.GetNamespace(), host)
}

// issuerFor returns the issuer of a host, or nil unless the host's challenge can be answered.
func issuerFor(view *state.View, key controller.Key) *berthv1.Resource {
	balancer, _, host := parseName(key.Name)
	r := view.Resource(traffickind.LoadBalancer.Ref(key.Namespace, balancer))
	status := traffickind.LoadBalancerStatus(r)
	serving := status.GetReadyReplicas() > 0 && len(status.GetAddresses()) > 0
	if r == nil || r.GetDeleteTime() != nil || r.GetStatus().GetObservedGeneration() != r.GetGeneration() ||
		!slices.ContainsFunc(status.GetCertificates(), func(c *berthv1.CertificateStatus) bool {
			return c.GetSource() == sourceACME && c.GetName() == host && (serving || c.GetChallenge() == challengeDNS)
		}) {
		return nil
	}
	return view.Resource(traffickind.ACMEIssuer.Ref("", traffickind.IssuerOf(traffickind.LoadBalancer.Spec(r))))
}

// nextOrder returns the time of a host's next order, and the number of attempts that precede it.
// A change of the issuer ends the backoff, and a change of its directory replaces the certificate.
func nextOrder(items map[string]string, issuer *berthv1.Resource) (due time.Time, attempts int) {
	if leaf := leafOf(items); leaf != nil && items[itemDirectory] == traffickind.ACMEIssuer.Spec(issuer).GetDirectory() {
		due = renewTime(leaf)
	}
	if items[itemIssuer] != fmt.Sprint(issuer.GetSpecRevision()) {
		return due, 0
	}
	attempts, _ = strconv.Atoi(items[itemAttempts])
	return slices.MaxFunc([]time.Time{due, retryTime(items)}, time.Time.Compare), attempts
}

func (m *Manager) reconcileHost(ctx context.Context, key controller.Key) (time.Duration, error) {
	issuer := issuerFor(m.leader.Store.View(), key)
	v, err := m.read(key.Namespace, key.Name)
	if err != nil || issuer == nil || v == nil {
		return 0, err
	}
	due, attempts := nextOrder(v.GetItems(), issuer)
	newCredentials := v.GetItems()[itemCredentials] != credentialsRevision(m.leader.Store.View(), domainFor(issuer, v))
	if attempts > 0 && (newCredentials || v.GetItems()[itemElsewhere] != "" && m.resolvesHere(ctx, key)) {
		due, attempts = time.Time{}, 0
	}
	if wait := time.Until(due); wait > 0 {
		if v.GetItems()[itemProblem] == "" || v.GetItems()[itemIssuer] == fmt.Sprint(issuer.GetSpecRevision()) {
			return wait, nil
		}
		// The certificate's own issuer is back after another one failed.
		items := maps.Clone(v.GetItems())
		delete(items, itemProblem)
		_, err := m.write(ctx, key.Namespace, key.Name, items, v.GetModifyRevision())
		return wait, err
	}
	if domainFor(issuer, v) != nil { // slow nameservers must not occupy all workers
		defer m.dnsOrders.Add(-1)
		if m.dnsOrders.Add(1) > orderWorkers/2 {
			return settleTime, nil
		}
	}
	if delay.Sleep(ctx, settleTime) != nil {
		return 0, ctx.Err()
	}
	if issuerFor(m.leader.Store.View(), key) != issuer {
		return 0, nil // the change has queued the key
	}
	if err = m.attempt(ctx, v, issuer, attempts); problem.Is(err, problem.Conflict) {
		err = nil // the variable was deleted
	}
	return time.Second, err
}

// attempt places one order. It stores the backoff first, so that a new leader does not repeat the
// order immediately.
func (m *Manager) attempt(ctx context.Context, v *berthv1.Variable, issuer *berthv1.Resource, attempts int) error {
	account, err := m.accountKey(ctx, v.GetNamespace())
	if err != nil {
		return err
	}
	pause := backoff(attempts)
	after := func(d time.Duration) string { return time.Now().Add(d + time.Second).UTC().Format(time.RFC3339) }
	items := map[string]string{}
	maps.Copy(items, v.GetItems())
	delete(items, itemElsewhere)
	domain := domainFor(issuer, v)
	items[itemCredentials] = credentialsRevision(m.leader.Store.View(), domain)
	items[itemAttempts], items[itemIssuer], items[itemRetry] = strconv.Itoa(attempts+1), fmt.Sprint(issuer.GetSpecRevision()), after(pause)
	revision, err := m.write(ctx, v.GetNamespace(), v.GetName(), maps.Clone(items), v.GetModifyRevision())
	if err != nil {
		return err
	}
	_, _, host := parseName(v.GetName())
	spec := traffickind.ACMEIssuer.Spec(issuer)
	issued, retryAfter, err := m.order(ctx, spec, domain, account, host)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err != nil {
		m.leader.Log.Warn("cannot obtain a certificate", "namespace", v.GetNamespace(), "host", host, "error", err)
		items[itemProblem], items[itemRetry] = oneLine(err.Error()), after(max(pause, min(retryAfter, maxRetryAfter)))
		if domain == nil && pause > time.Hour && retryAfter <= 0 && !m.resolvesHere(ctx, controller.Key{Namespace: v.GetNamespace(), Name: v.GetName()}) {
			items[itemElsewhere] = "true"
		}
	} else {
		m.leader.Log.Info("obtained a certificate", "namespace", v.GetNamespace(), "host", host)
		// The pause bounds the rate of orders if the CA's clock makes each certificate due immediately.
		issued[itemDirectory], issued[itemIssuer] = spec.GetDirectory(), items[itemIssuer]
		leaf := leafOf(issued)
		issued[itemRetry] = after(min(leaf.NotAfter.Sub(leaf.NotBefore)/4, time.Hour))
		items = issued
	}
	_, err = m.write(ctx, v.GetNamespace(), v.GetName(), items, revision)
	return err
}
