package dns01

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/miekg/dns"

	"github.com/berthd/berth/internal/lib/delay"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	firstPoll, slowestPoll = 250 * time.Millisecond, 5 * time.Second
	// maxNameservers limits the servers of a zone that are checked, and the addresses of each.
	maxNameservers = 16
)

// PropagationTimeout returns a block's propagation_timeout or its default.
func PropagationTimeout(d *berthv1.ACMEDomain) time.Duration {
	return cmp.Or(d.GetPropagationTimeout().AsDuration(), 5*time.Minute)
}

// AwaitPropagation waits until all nameservers have a record. At the timeout, those that respond suffice: the CA
// does not depend on a dead server either.
func (p Provider) AwaitPropagation(ctx context.Context, r Record) error {
	timeout := PropagationTimeout(p.Domain)
	for deadline, pause := time.Now().Add(timeout), firstPoll; ; pause = min(2*pause, slowestPoll) {
		s := p.survey(ctx, r)
		expired := time.Now().After(deadline)
		if s.found && s.stale == nil && (s.silent == nil || expired) {
			return nil
		}
		if expired {
			return fmt.Errorf("the TXT record %s has not propagated within %s: %w", r.Name, timeout, cmp.Or(s.stale, s.silent))
		}
		if err := delay.Sleep(ctx, pause); err != nil {
			return err
		}
	}
}

// sighting is what some servers responded. At least one field is set.
type sighting struct {
	found bool
	// stale describes a server that lacks the record, and silent one that gave no answer.
	stale, silent error
}

// combine checks servers concurrently.
func combine(servers []string, check func(string) sighting) (sum sighting) {
	all := make([]sighting, min(len(servers), maxNameservers))
	var wg sync.WaitGroup
	for i := range all {
		wg.Go(func() { all[i] = check(servers[i]) })
	}
	wg.Wait()
	for _, s := range all {
		sum = sighting{sum.found || s.found, cmp.Or(sum.stale, s.stale), cmp.Or(sum.silent, s.silent)}
	}
	return sum
}

func (p Provider) survey(ctx context.Context, r Record) sighting {
	check := func(server string) sighting { return checkServer(ctx, server, r) }
	if servers := p.Domain.GetNameservers(); len(servers) > 0 {
		return combine(servers, check)
	}
	hosts, err := p.nameservers(ctx, r.Name)
	if err != nil {
		return sighting{silent: err}
	}
	return combine(hosts, func(host string) sighting {
		addresses := p.addresses(ctx, host)
		if len(addresses) == 0 {
			return sighting{silent: fmt.Errorf("cannot resolve the nameserver %s", host)}
		}
		s := combine(addresses, check)
		if s.found { // the leader may lack a route for one address family
			s.silent = nil
		}
		return s
	})
}

func checkServer(ctx context.Context, server string, r Record) sighting {
	answer, err := query(ctx, server, question(r.Name, dns.TypeTXT))
	if err != nil {
		return sighting{silent: fmt.Errorf("%w; if the servers cannot reach the zone's nameservers, set nameservers in the issuer's dns block", err)}
	}
	if slices.ContainsFunc(recordsAt[*dns.TXT](r.Name, answer), func(t *dns.TXT) bool { return strings.Join(t.Txt, "") == r.Value }) {
		return sighting{found: true}
	}
	if aliases := recordsAt[*dns.CNAME](r.Name, answer); len(aliases) > 0 {
		return sighting{stale: fmt.Errorf("%s has a CNAME to %s instead; to follow it, set delegated_to in the issuer's dns block", server, aliases[0].Target)}
	}
	return sighting{stale: fmt.Errorf("%s lacks it; check the zone's transfers, or with split-horizon DNS set resolvers in the issuer's dns block", server)}
}

// nameservers returns the hosts in the NS records of a name's zone.
func (p Provider) nameservers(ctx context.Context, name string) (hosts []string, err error) {
	zone, err := findZone(name, func(m *dns.Msg) (*dns.Msg, error) { return p.resolve(ctx, m) })
	if err != nil {
		return nil, err
	}
	answer, err := p.resolve(ctx, question(zone, dns.TypeNS))
	if err != nil {
		return nil, err
	}
	for _, record := range recordsAt[*dns.NS](zone, answer) {
		hosts = append(hosts, record.Ns)
	}
	if len(hosts) == 0 {
		return nil, fmt.Errorf("the zone %s has no NS record", zone)
	}
	return hosts, nil
}

func (p Provider) addresses(ctx context.Context, host string) (all []string) {
	for _, kind := range []uint16{dns.TypeA, dns.TypeAAAA} {
		answer, err := p.resolve(ctx, question(host, kind))
		if err != nil {
			continue
		}
		for _, rr := range answer.Answer {
			switch record := rr.(type) {
			case *dns.A:
				all = append(all, record.A.String())
			case *dns.AAAA:
				all = append(all, record.AAAA.String())
			}
		}
	}
	return all
}
