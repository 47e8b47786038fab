package certificates

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"golang.org/x/crypto/acme"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// pruneDelay is the time after which Sync runs again to delete a variable that the stored status
// still lists.
const pruneDelay = 5 * time.Second

// maxSpare limits the unused certificates from ACME that one load balancer keeps.
const maxSpare = 100

// pass is one call of Sync.
type pass struct {
	*Manager
	r      *berthv1.Resource
	status *berthv1.LoadBalancerStatus
	issuer *berthv1.ACMEIssuer // nil without ACME
	now    time.Time
	next   time.Time       // when the result changes without a change of the state
	used   map[string]bool // by variable
}

// Sync writes a load balancer's certificates, and sets status.Certificates and
// status.AcmeThumbprint. It reads status.Addresses, and does no network I/O. reason is the first
// problem of a certificate. The caller must call Sync again after at most again, if that is positive.
func (m *Manager) Sync(ctx context.Context, r *berthv1.Resource, spec *berthv1.LoadBalancer, status *berthv1.LoadBalancerStatus) (again time.Duration, reason string, err error) {
	p := &pass{Manager: m, r: r, status: status, now: time.Now(), used: map[string]bool{}}
	p.issuer = traffickind.ACMEIssuer.Spec(m.leader.Store.View().Resource(traffickind.ACMEIssuer.Ref("", traffickind.IssuerOf(spec))))
	var all []*berthv1.CertificateStatus
	for _, l := range spec.GetListeners() {
		if l.GetTls() == nil {
			continue
		}
		list, err := p.listener(ctx, l)
		if err != nil {
			return 0, "", fmt.Errorf("cannot store the certificates of listener %s: %w", l.GetName(), err)
		}
		for _, c := range list {
			c.Listener, reason = l.GetName(), cmp.Or(reason, c.GetProblem())
		}
		all = append(all, list...)
	}
	for _, name := range traffickind.BackendSecrets(spec) {
		c, err := p.secret(ctx, name, x509.ExtKeyUsageClientAuth)
		if err != nil {
			return 0, "", fmt.Errorf("cannot store the client certificate %s: %w", name, err)
		}
		c.Listener, reason, all = traffickind.BackendCertificates, cmp.Or(reason, c.GetProblem()), append(all, c)
	}
	status.Certificates, status.AcmeThumbprint = all, ""
	if traffickind.IssuerOf(spec) != "" {
		key, err := m.accountKey(ctx, r.GetNamespace())
		if err != nil {
			return 0, "", err
		}
		if status.AcmeThumbprint, err = acme.JWKThumbprint(key.Public()); err != nil {
			return 0, "", err
		}
	}
	if err := p.prune(ctx); err != nil || p.next.IsZero() {
		return 0, reason, err
	}
	return p.next.Sub(p.now), reason, nil
}

// wakeAt schedules the next pass, unless t has passed.
func (p *pass) wakeAt(t time.Time) {
	if t.After(p.now) && (p.next.IsZero() || t.Before(p.next)) {
		p.next = t
	}
}

// load returns the name of a generated variable that is in use, and the variable if it exists.
func (p *pass) load(source, name string) (string, *berthv1.Variable, error) {
	variable := variableName(p.r.GetName(), source, name)
	p.used[variable] = true
	v, err := p.read(p.r.GetNamespace(), variable)
	return variable, v, err
}

// describe fills in the certificate that a variable holds, if leaf is not nil.
func (p *pass) describe(c *berthv1.CertificateStatus, variable string, leaf *x509.Certificate) {
	if leaf == nil {
		return
	}
	c.Variable, c.Hosts, c.ExpireTime = variable, namesOf(leaf), timestamppb.New(leaf.NotAfter)
	p.wakeAt(leaf.NotAfter.Add(time.Second))
}

// listener returns a listener's certificates. Berth issues none for a host that another one
// covers, because HAProxy would choose between them by key type.
func (p *pass) listener(ctx context.Context, l *berthv1.Listener) ([]*berthv1.CertificateStatus, error) {
	list, err := p.secrets(ctx, l)
	if err != nil {
		return nil, err
	}
	var names []string // for the cluster's CA
	hasDefault := slices.ContainsFunc(list, served)
	if !hasDefault && slices.ContainsFunc(l.GetRoutes(), func(r *berthv1.Route) bool { return r.GetHost() == "" }) {
		names = addressNames(p.status.GetAddresses())
	}
	for _, host := range traffickind.RoutedHosts(l) {
		if slices.ContainsFunc(list, func(c *berthv1.CertificateStatus) bool { return served(c) && covers(c.GetHosts(), host) }) {
			continue
		}
		c := &berthv1.CertificateStatus{Source: sourceCluster, Name: host, Hosts: []string{host}}
		if err := traffickind.CheckIssuable(host); err != nil {
			c.Problem, list = fmt.Sprintf("%v; provide it in secrets", err), append(list, c)
			continue
		}
		if l.GetTls().GetAcme() && !p.awaitsWildcard(list, host) {
			if err := p.ordered(ctx, c); err != nil {
				return nil, err
			}
			list = append(list, c)
		}
		if !served(c) {
			names = append(names, host)
		}
	}
	if len(names) == 0 && slices.ContainsFunc(list, served) {
		return list, nil
	}
	c, err := p.issued(ctx, l.GetName(), names)
	if hasDefault {
		return append(list, c), err
	}
	return slices.Insert(list, 0, c), err // clients that use an address send no server name
}

// awaitsWildcard reports whether a new host needs no order, because a wildcard in list will cover it.
func (p *pass) awaitsWildcard(list []*berthv1.CertificateStatus, host string) bool {
	return slices.ContainsFunc(list, func(c *berthv1.CertificateStatus) bool { return covers(c.GetHosts(), host) }) &&
		p.leader.Store.View().Variable(p.r.GetNamespace(), variableName(p.r.GetName(), sourceACME, host)) == nil
}

func served(c *berthv1.CertificateStatus) bool { return c.GetVariable() != "" }

// secrets returns the certificates from a listener's secrets. While a new secret is unusable, the
// secrets that were removed from the spec stay in service.
func (p *pass) secrets(ctx context.Context, l *berthv1.Listener) (list []*berthv1.CertificateStatus, err error) {
	complete := true
	for _, name := range l.GetTls().GetSecrets() {
		c, err := p.secret(ctx, name, x509.ExtKeyUsageServerAuth)
		if err != nil {
			return nil, err
		}
		list, complete = append(list, c), complete && served(c)
	}
	if complete {
		return list, nil
	}
	for _, c := range traffickind.LoadBalancerStatus(p.r).GetCertificates() {
		if c.GetListener() == l.GetName() && c.GetSource() == sourceSecret && served(c) && !slices.Contains(l.GetTls().GetSecrets(), c.GetName()) {
			c.Problem, p.used[c.GetVariable()] = "", true
			list = append(list, c)
		}
	}
	return list, nil
}

// secret copies a secret if it is valid, and otherwise keeps the previous copy.
func (p *pass) secret(ctx context.Context, name string, role x509.ExtKeyUsage) (*berthv1.CertificateStatus, error) {
	folder := sourceSecret
	if role == x509.ExtKeyUsageClientAuth { // a secret may be valid for only one of its roles
		folder = "client"
	}
	variable, stored, err := p.load(folder, name)
	if err != nil {
		return nil, err
	}
	c, items := &berthv1.CertificateStatus{Source: sourceSecret, Name: name}, stored.GetItems()
	if pair, err := p.readSecret(name, role); err != nil {
		if c.Problem = oneLine(fmt.Sprintf("secret %s: %v", name, err)); stored != nil {
			c.Problem += " (the previous certificate stays in service)"
		}
	} else if !maps.Equal(pair, items) {
		items = pair
		if _, err := p.write(ctx, p.r.GetNamespace(), variable, items, stored.GetModifyRevision()); err != nil {
			return nil, err
		}
	}
	p.describe(c, variable, leafOf(items))
	return c, nil
}

func (p *pass) readSecret(name string, role x509.ExtKeyUsage) (map[string]string, error) {
	v, err := p.read(p.r.GetNamespace(), name)
	if err != nil {
		return nil, err
	}
	if v == nil {
		return nil, errors.New("the variable does not exist; create it with berth var put " + name + " cert=@FILE key=@FILE")
	}
	pair, err := parsePairFor(role, v.GetItems()[itemCert], v.GetItems()[itemKey])
	if err != nil {
		return nil, err
	}
	p.wakeAt(pair.chain[0].NotBefore)
	if err := pair.checkTime(p.now); err != nil {
		return nil, err
	}
	return pair.items()
}

// ordered fills in the state of a certificate from ACME. It creates the variable that RunACME works on.
func (p *pass) ordered(ctx context.Context, c *berthv1.CertificateStatus) error {
	variable, stored, err := p.load(sourceACME, c.GetName())
	if err == nil && stored == nil {
		_, err = p.write(ctx, p.r.GetNamespace(), variable, nil, 0)
	}
	items := stored.GetItems()
	leaf := leafOf(items)
	c.Source = sourceACME
	if traffickind.ChallengeDomain(p.issuer, p.r.GetNamespace(), c.GetName()) != nil {
		c.Challenge = challengeDNS
	}
	p.describe(c, variable, leaf)
	switch retry := retryTime(items); {
	case items[itemProblem] != "":
		c.RenewTime = timestamppb.New(retry)
		c.Problem = fmt.Sprintf("cannot obtain a certificate for %s by ACME: %s; next attempt at %s", c.GetName(), items[itemProblem], retry.Format(time.RFC3339))
	case leaf == nil:
		c.Problem = fmt.Sprintf("waiting for the ACME certificate of %s", c.GetName())
	case p.now.After(leaf.NotAfter) && c.GetChallenge() == challengeDNS:
		c.Problem = fmt.Sprintf("the certificate of %s has expired, and is being renewed", c.GetName())
	case p.now.After(leaf.NotAfter):
		c.Problem = fmt.Sprintf("the certificate of %s has expired; its renewal needs a ready replica", c.GetName())
	default:
		c.RenewTime = timestamppb.New(renewTime(leaf))
	}
	return err
}

// issued returns a listener's certificate from the cluster's CA, and replaces it if necessary.
func (p *pass) issued(ctx context.Context, listener string, names []string) (*berthv1.CertificateStatus, error) {
	variable, stored, err := p.load(sourceCluster, listener)
	if err != nil {
		return nil, err
	}
	ca, err := p.authority(ctx)
	if err != nil {
		return nil, err
	}
	names = slices.Compact(slices.Sorted(slices.Values(names)))
	leaf := leafOf(stored.GetItems())
	if leaf == nil || !slices.Equal(alternativeNames(leaf), names) || p.now.Before(leaf.NotBefore) || !p.now.Before(renewTime(leaf)) {
		items, err := ca.issue(names, p.now)
		if err != nil {
			return nil, err
		}
		if _, err := p.write(ctx, p.r.GetNamespace(), variable, items, stored.GetModifyRevision()); err != nil {
			return nil, err
		}
		leaf = leafOf(items)
	}
	c := &berthv1.CertificateStatus{Source: sourceCluster, RenewTime: timestamppb.New(renewTime(leaf))}
	p.describe(c, variable, leaf)
	c.Hosts = names
	p.wakeAt(renewTime(leaf))
	return c, nil
}

// prune deletes unused variables once the stored status no longer lists them. It keeps valid
// certificates from ACME, so that removing and restoring a route does not count against rate limits.
func (p *pass) prune(ctx context.Context) error {
	listed, spare := traffickind.LoadBalancerStatus(p.r).GetCertificates(), 0
	for _, v := range variablesOf(p.leader.Store.View(), p.r) {
		if p.used[v.GetName()] {
			continue
		}
		if slices.ContainsFunc(listed, func(c *berthv1.CertificateStatus) bool { return c.GetVariable() == v.GetName() }) {
			p.wakeAt(p.now.Add(pruneDelay))
			continue
		}
		if _, source, _ := parseName(v.GetName()); source == sourceACME && spare < maxSpare {
			plain, err := p.read(v.GetNamespace(), v.GetName())
			if leaf := leafOf(plain.GetItems()); err == nil && leaf != nil && p.now.Before(leaf.NotAfter) {
				spare++
				continue
			}
		}
		if err := p.delete(ctx, v); err != nil {
			return err
		}
	}
	return nil
}

// oneLine makes text from outside fit for a status. The limit leaves room for the link with which
// Let's Encrypt resumes a suspended host.
func oneLine(text string) string {
	return fmt.Sprintf("%.1500s", strings.Join(strings.FieldsFunc(strings.ToValidUTF8(text, "?"), func(r rune) bool { return r <= ' ' }), " "))
}
