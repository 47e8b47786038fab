package certificates

import (
	"context"
	"crypto/rand"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/lib/delay"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/traffic/dns01"
)

// A variable describes each TXT record from before it is published until it is deleted. It outlives the order's
// leader, load balancer, namespace and issuer.
const (
	recordNamespace = "default"
	recordPrefix    = "@acme-dns/"

	itemName    = "name"
	itemValue   = "value"
	itemDomain  = "domain"  // the dns block as JSON
	itemCreated = "created" // in RFC 3339
)

const (
	challengeDNS = "dns-01"
	// cleanupPeriod is how long the deletion of a record is retried.
	cleanupPeriod = 24 * time.Hour
	lockRetry     = time.Second
)

// lockName reports whether the caller may change the records of a name until it calls unlockName. A domain and its
// wildcard share a name, and some hooks can keep only one value.
func (m *Manager) lockName(name string) bool {
	_, taken := m.names.LoadOrStore(name, true)
	return !taken
}

func (m *Manager) unlockName(name string) { m.names.Delete(name) }

// credentialsRevision identifies the content of a dns block's variable. It is empty without one.
func credentialsRevision(view *state.View, d *berthv1.ACMEDomain) string {
	namespace, name, ok := strings.Cut(d.GetCredentials(), "/")
	if !ok {
		return ""
	}
	return fmt.Sprint(view.Variable(namespace, name).GetModifyRevision())
}

func (m *Manager) provider(d *berthv1.ACMEDomain) (dns01.Provider, error) {
	namespace, name, ok := strings.Cut(d.GetCredentials(), "/")
	if !ok {
		return dns01.Provider{Domain: d}, nil
	}
	v, err := m.read(namespace, name)
	if v == nil && err == nil {
		err = fmt.Errorf("variable %s, which holds the credentials for %s, does not exist", d.GetCredentials(), d.GetName())
	}
	return dns01.Provider{Domain: d, Credentials: v.GetItems()}, err
}

// withRecord calls validate while the nameservers have a host's TXT record.
func (m *Manager) withRecord(ctx context.Context, d *berthv1.ACMEDomain, host, value string, validate func() error) error {
	p, err := m.provider(d)
	if err != nil {
		return err
	}
	name, err := p.RecordName(ctx, host)
	if err != nil {
		return err
	}
	domain, err := protojson.Marshal(d)
	if err != nil {
		return err
	}
	for !m.lockName(name) {
		if err := delay.Sleep(ctx, lockRetry); err != nil {
			return err
		}
	}
	defer m.unlockName(name)
	v := &berthv1.Variable{Namespace: recordNamespace, Name: recordPrefix + rand.Text()}
	items := map[string]string{itemName: name, itemValue: value, itemDomain: string(domain), itemCreated: time.Now().UTC().Format(time.RFC3339)}
	if _, err := m.write(ctx, v.GetNamespace(), v.GetName(), items, 0); err != nil {
		return err
	}
	record := dns01.Record{Name: name, Value: value}
	defer func() {
		if p.Cleanup(ctx, record) == nil {
			_ = m.delete(ctx, v) // sweepRecords retries both steps
		}
	}()
	if err := p.Present(ctx, record); err != nil {
		return fmt.Errorf("cannot publish the TXT record %s: %w", name, err)
	}
	if err := p.AwaitPropagation(ctx, record); err != nil {
		return err
	}
	return validate()
}

// sweepRecords deletes the records that orders have left behind, until ctx is cancelled.
func (m *Manager) sweepRecords(ctx context.Context) {
	feed := controllers.Feed[string]{
		Store: m.leader.Store, Tables: []state.Table{state.TableVariables},
		All: func(view *state.View, add func(string)) {
			for _, v := range variablesWithPrefix(view, recordNamespace, recordPrefix) {
				add(v.GetName())
			}
		},
		Changed: func(c *state.Change, add func(string)) {
			if strings.HasPrefix(c.Key(), recordPrefix) {
				add(c.Key())
			}
		},
	}
	c := controller.Controller[string]{
		Name: "acme-records", Log: m.leader.Log, Workers: orderWorkers, Sources: []controller.Source[string]{feed.Run}, Reconcile: m.sweepRecord,
	}
	c.Run(ctx)
}

func (m *Manager) sweepRecord(ctx context.Context, variable string) (time.Duration, error) {
	v, err := m.read(recordNamespace, variable)
	if err != nil || v == nil {
		return 0, err
	}
	items, d := v.GetItems(), &berthv1.ACMEDomain{}
	if err := (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal([]byte(items[itemDomain]), d); err != nil {
		return 0, err
	}
	record := dns01.Record{Name: items[itemName], Value: items[itemValue]}
	if !m.lockName(record.Name) {
		return lockRetry, nil
	}
	defer m.unlockName(record.Name)
	p, err := m.provider(d)
	if err == nil {
		err = p.Cleanup(ctx, record)
	}
	if err != nil {
		created, _ := time.Parse(time.RFC3339, items[itemCreated])
		age := time.Since(created)
		m.leader.Log.Warn("cannot delete the TXT record of a challenge", "name", record.Name, "value", record.Value, "retry", age < cleanupPeriod, "error", err)
		if age < cleanupPeriod {
			return min(max(age, lockRetry), time.Hour), nil
		}
	}
	return 0, m.delete(ctx, v)
}
