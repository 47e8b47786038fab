package dns01

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/miekg/dns"

	"github.com/berthd/berth/internal/traffic/traffickind"
)

const (
	queryTimeout = 3 * time.Second
	maxAliases   = 8
)

// exchange is like Client.ExchangeContext, which ignores a cancellation after it has connected.
func exchange(ctx context.Context, client *dns.Client, server string, m *dns.Msg) (*dns.Msg, error) {
	conn, err := client.DialContext(ctx, server)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	answer, _, err := client.ExchangeWithConnContext(ctx, m, conn)
	return answer, err
}

// query returns an answer that states whether the records exist.
func query(ctx context.Context, server string, m *dns.Msg) (answer *dns.Msg, err error) {
	for _, network := range []string{"udp", "tcp"} {
		if answer, err = exchange(ctx, &dns.Client{Net: network, Timeout: queryTimeout}, traffickind.DNSAddress(server), m); err == nil && !answer.Truncated {
			break
		}
	}
	if err == nil && answer.Rcode != dns.RcodeSuccess && answer.Rcode != dns.RcodeNameError {
		err = fmt.Errorf("%s responded with %s for %s", server, dns.RcodeToString[answer.Rcode], m.Question[0].Name)
	}
	return answer, err
}

func question(name string, kind uint16) *dns.Msg { return new(dns.Msg).SetQuestion(name, kind) }

// recordsAt returns the records of one type that belong to a name itself, and not to the target of its CNAME.
func recordsAt[T dns.RR](name string, answer *dns.Msg) (all []T) {
	for _, rr := range answer.Answer {
		if record, ok := rr.(T); ok && strings.EqualFold(rr.Header().Name, name) {
			all = append(all, record)
		}
	}
	return all
}

// resolve returns the answer of the first resolver that has one.
func (p Provider) resolve(ctx context.Context, m *dns.Msg) (answer *dns.Msg, err error) {
	servers := p.Domain.GetResolvers()
	if len(servers) == 0 {
		system, err := dns.ClientConfigFromFile("/etc/resolv.conf")
		if err != nil || len(system.Servers) == 0 {
			return nil, errors.New("/etc/resolv.conf lists no resolver; set resolvers in the issuer's dns block")
		}
		servers = system.Servers
	}
	for _, server := range servers {
		if answer, err = query(ctx, server, m); err == nil {
			break
		}
	}
	return answer, err
}

// findZone returns the closest zone that encloses a name.
func findZone(name string, ask func(*dns.Msg) (*dns.Msg, error)) (string, error) {
	for _, start := range dns.Split(name) {
		answer, err := ask(question(name[start:], dns.TypeSOA))
		if err != nil {
			return "", fmt.Errorf("cannot find the zone: %w", err)
		}
		if len(recordsAt[*dns.SOA](name[start:], answer)) > 0 {
			return name[start:], nil
		}
	}
	return "", fmt.Errorf("no zone contains %s", name)
}

// RecordName returns the name of the record for a host or wildcard. It follows CNAME records only with delegated_to,
// because a zone's wildcard CNAME also answers for a challenge that does not exist yet.
func (p Provider) RecordName(ctx context.Context, host string) (string, error) {
	first, domain := "_acme-challenge."+strings.TrimPrefix(host, "*.")+".", p.Domain.GetDelegatedTo()
	if domain == "" {
		return first, nil
	}
	name := first
	for range maxAliases {
		answer, err := p.resolve(ctx, question(name, dns.TypeCNAME))
		if err != nil {
			return "", fmt.Errorf("cannot look up the CNAME record of %s: %w", name, err)
		}
		aliases := recordsAt[*dns.CNAME](name, answer)
		if len(aliases) == 0 {
			break
		}
		// The host's owner chooses the target, which must be safe to pass to a hook.
		name = dns.CanonicalName(aliases[0].Target)
		if traffickind.InDomain(name, domain+".") && strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789._-") == "" && name[0] != '-' {
			return name, nil
		}
	}
	return "", fmt.Errorf("%s is not delegated; create a CNAME record that leads to a name in %s", first, domain)
}
